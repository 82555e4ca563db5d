package memlimit

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

func ofSystem() []Limit { return read(os.DirFS("/"), usageNow()) }

// kernelFiles are /proc and /sys.
type kernelFiles struct{ root fs.FS }

// text returns "" for a file that is missing.
func (k kernelFiles) text(path ...string) string {
	b, _ := fs.ReadFile(k.root, strings.TrimPrefix(filepath.Join(path...), "/"))
	return string(b)
}

func (k kernelFiles) ownGroup() (dir string, v1 bool) {
	return OwnGroup([]byte(k.text("/proc/self/cgroup")), []byte(k.text("/proc/self/mountinfo")))
}

// limit reads a limit of a control group. For none, version 2 writes "max", and version 1 a huge number.
func (k kernelFiles) limit(dir, file string) (bytes int64, ok bool) {
	bytes, err := strconv.ParseInt(strings.TrimSpace(k.text(dir, file)), 10, 64)
	return bytes, err == nil && bytes < 1<<62
}

// read finds the limits in /proc and /sys. A file that is missing gives no limit.
func read(root fs.FS, u usage) (limits []Limit) {
	kernel := kernelFiles{root}
	text := kernel.text
	add := func(name string, bytes, others int64, isShared bool) {
		if bytes > 0 {
			limits = append(limits, Limit{Name: name, Bytes: bytes, Others: max(0, others), IsShared: isShared})
		}
	}
	status, computer, process := text("/proc/self/status"), text("/proc/meminfo"), text("/proc/self/limits")
	own := min(number(status, "RssAnon:")<<10, u.resident)
	if total := number(computer, "MemTotal:") << 10; strings.Contains(computer, "MemAvailable:") {
		available := number(computer, "MemAvailable:")<<10 + zfsCache(text("/proc/spl/kstat/zfs/arcstats"))
		add("the computer's memory", total, total-available-own, true)
	}
	// These two count address space. The heap cannot have the program's, nor what Go has only reserved.
	add("ulimit -d", number(process, "Max data size")-max(0, number(status, "VmData:")<<10-u.mapped), 0, false)
	add("ulimit -v", number(process, "Max address space")-max(0, number(status, "VmSize:")<<10-u.mapped), 0, false)

	dir, v1 := kernel.ownGroup()
	// Above memory.high the kernel kills nothing, but slows the process down until it is of no use.
	files, prefix, anon := []string{"memory.max", "memory.high"}, "", "anon "
	if v1 {
		files, prefix, anon = []string{"memory.limit_in_bytes"}, "total_", "rss "
	}
	// The limit of each group above holds too, for all processes below that group.
	for ; len(dir) > 1; dir = filepath.Dir(dir) {
		for _, file := range files {
			if bytes, ok := kernel.limit(dir, file); ok {
				stat := text(dir, "memory.stat")
				add("the control group's "+file, bytes, number(stat, prefix+anon)+number(stat, prefix+"shmem ")-own, true)
			}
		}
	}
	return limits
}

// Untouched returns how much of a process's data, as RLIMIT_DATA counts it, takes no memory.
func Untouched(pid int) int64 {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	status := string(b)
	return max(0, number(status, "VmData:")-number(status, "RssAnon:")-number(status, "VmSwap:")) << 10
}

// zfsCache returns how much of its cache ZFS gives back on demand. MemAvailable does not include that.
func zfsCache(arcstats string) int64 {
	var size, least int64
	for line := range strings.Lines(arcstats) {
		switch f := strings.Fields(line); { // name, type, value
		case len(f) != 3:
		case f[0] == "size":
			size = number(f[2], "")
		case f[0] == "c_min":
			least = number(f[2], "")
		}
	}
	return max(0, size-least)
}

// number returns the number that follows the label at the start of a line, or 0.
func number(text, label string) int64 {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, label); ok {
			if f := strings.Fields(rest); len(f) > 0 {
				n, _ := strconv.ParseInt(f[0], 10, 64) // "max" and "unlimited" give 0
				return n
			}
		}
	}
	return 0
}

// OwnGroup returns the directory of this process's control group, in the hierarchy with the memory
// controller, or "". It takes the contents of /proc/self/cgroup and /proc/self/mountinfo.
func OwnGroup(groups, mounts []byte) (dir string, v1 bool) {
	v2Path, v1Path := "", ""
	for line := range strings.Lines(string(groups)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(f) < 3:
		case f[1] == "":
			v2Path = f[2]
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			v1Path, v1 = f[2], true
		}
	}
	for line := range strings.Lines(string(mounts)) {
		before, after, _ := strings.Cut(line, " - ")
		m, fs := strings.Fields(before), strings.Fields(after)
		if len(m) < 5 || len(fs) < 3 {
			continue
		}
		path := v2Path
		if v1 {
			path = v1Path
		}
		if is := v1 && fs[0] == "cgroup" && slices.Contains(strings.Split(fs[2], ","), "memory") || !v1 && fs[0] == "cgroup2"; !is {
			continue
		}
		// In a container, the group's path may begin with the root of the mount (m[3]). This part is
		// missing below the mount point (m[4]).
		return filepath.Join(m[4], strings.TrimPrefix(path, m[3])), v1
	}
	return "", v1
}
