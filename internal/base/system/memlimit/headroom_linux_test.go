package memlimit

import (
	"testing"
	"testing/fstest"
)

func TestHeadroom(t *testing.T) {
	type files = map[string]string
	const stat = "anon 9\nfile 700\nactive_anon 100\ninactive_anon 200\nactive_file 700\npagetables 5\nslab_reclaimable 50\n"
	const statV1 = "active_anon 1\ntotal_active_anon 100\ntotal_inactive_anon 200\ntotal_swap 30\n"
	for name, c := range map[string]struct {
		v1    bool
		files files
		want  Headroom
	}{
		"no limit":       {false, files{"pod/c/memory.max": "max\n"}, Headroom{}},
		"no swap":        {false, files{"pod/c/memory.max": "1000\n", "pod/c/memory.stat": stat, "pod/c/memory.swap.max": "0\n"}, Headroom{1000, 695}},
		"some swap":      {false, files{"pod/c/memory.max": "1000\n", "pod/c/memory.swap.max": "50\n", "pod/c/memory.swap.current": "20\n"}, Headroom{1000, 1030}},
		"all swap":       {false, files{"pod/c/memory.max": "1000\n", "pod/c/memory.swap.max": "max\n"}, Headroom{1000, 2024}},
		"only high":      {false, files{"pod/c/memory.max": "max\n", "pod/c/memory.high": "800\n"}, Headroom{800, 1824}},
		"high below max": {false, files{"pod/c/memory.max": "1000\n", "pod/c/memory.high": "800\n"}, Headroom{800, 1824}},
		"high above max": {false, files{"pod/c/memory.max": "1000\n", "pod/c/memory.high": "1200\n"}, Headroom{1000, 2024}},
		"a fuller pod":   {false, files{"pod/c/memory.max": "1000\n", "pod/memory.max": "1100\n", "pod/memory.stat": stat}, Headroom{1100, 795 + 1024}},
		"no limit in v1": {true, files{"pod/c/memory.limit_in_bytes": "9223372036854771712\n"}, Headroom{}},
		"swap in v1": {true, files{
			"pod/c/memory.limit_in_bytes": "1000\n", "pod/c/memory.memsw.limit_in_bytes": "1050\n", "pod/c/memory.stat": statV1,
		}, Headroom{1000, 720}},
	} {
		group, mount := "0::/pod/c\n", "1 2 0:3 / /cg rw - cgroup2 cgroup2 rw\n"
		if c.v1 {
			group, mount = "4:memory:/pod/c\n", "1 2 0:3 / /cg rw - cgroup cgroup rw,memory\n"
		}
		root := fstest.MapFS{
			"proc/self/cgroup": {Data: []byte(group)}, "proc/self/mountinfo": {Data: []byte(mount)}, "proc/meminfo": {Data: []byte("SwapFree: 1 kB\n")},
		}
		for path, text := range c.files {
			root["cg/"+path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := headroomGauge(root)(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
