package memlimit

import (
	"reflect"
	"runtime/debug"
	"testing"
	"testing/fstest"
)

func TestRead(t *testing.T) {
	const status = "VmSize:\t 5000 kB\nRssAnon:\t 100 kB\nVmData:\t 1000 kB\n"
	for name, c := range map[string]struct {
		files map[string]string
		want  []Limit
	}{
		"nothing is known": {},
		"the computer and the process": {map[string]string{
			"proc/self/status": status,
			"proc/meminfo":     "MemTotal:  1000 kB\nMemFree: 1 kB\nMemAvailable:  600 kB\n",
			"proc/self/limits": "Max data size  7000  unlimited  bytes\nMax address space  9000000  unlimited  bytes\n",
		}, []Limit{{"the computer's memory", 1000 << 10, 300 << 10, true}, {"ulimit -d", 7000 - 1<<10, 0, false}, {"ulimit -v", 9000000 - 4001<<10, 0, false}}},
		"a service with plugins, in version 2": {map[string]string{
			"proc/self/status":                   status,
			"proc/self/limits":                   "Max data size  unlimited  unlimited  bytes\n",
			"proc/self/cgroup":                   "0::/unit/node\n",
			"proc/self/mountinfo":                "1 2 0:3 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
			"sys/fs/cgroup/unit/node/memory.max": "max\n",
			"sys/fs/cgroup/unit/memory.max":      "900000\n",
			"sys/fs/cgroup/unit/memory.stat":     "anon_thp 7\nanon 302400\nfile 500000\nshmem 5\n",
		}, []Limit{{"the control group's memory.max", 900000, 200005, true}}},
		"MemoryHigh": {map[string]string{
			"proc/self/cgroup":               "0::/unit\n",
			"proc/self/mountinfo":            "1 2 0:3 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
			"sys/fs/cgroup/unit/memory.max":  "900000\n",
			"sys/fs/cgroup/unit/memory.high": "700000\n",
		}, []Limit{{"the control group's memory.max", 900000, 0, true}, {"the control group's memory.high", 700000, 0, true}}},
		"ZFS": {map[string]string{
			"proc/meminfo":                "MemTotal:  1000 kB\nMemAvailable:  100 kB\n",
			"proc/spl/kstat/zfs/arcstats": "9 1 0x01 147\nname  type data\nc_min    4    102400\nsize     4    716800\nl2_size  4    5\n",
		}, []Limit{{"the computer's memory", 1000 << 10, 300 << 10, true}}},
		"a container, in version 1": {map[string]string{
			"proc/self/status":                             status,
			"proc/self/cgroup":                             "4:memory:/docker/a/b\n0::/\n",
			"proc/self/mountinfo":                          "1 2 0:3 /docker/a /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n",
			"sys/fs/cgroup/memory/b/memory.limit_in_bytes": "9223372036854771712\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes":   "800000\n",
			"sys/fs/cgroup/memory/memory.stat":             "rss 1\ntotal_rss 102401\n",
		}, []Limit{{"the control group's memory.limit_in_bytes", 800000, 1, true}}},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := read(root, usage{mapped: 999 << 10, resident: 200 << 10}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestBytesIsTheLowestLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(32 << 20))
	if got := Bytes(); got != 32<<20 {
		t.Errorf("got %d under a GOMEMLIMIT of 32 MiB", got)
	}
}
