package memlimit

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
)

// HeadroomGauge returns a function that measures the least headroom of this process's control groups. Unlike
// [Measure], it counts garbage, and is cheap enough to call every few milliseconds.
func HeadroomGauge() func() Headroom { return headroomGauge(os.DirFS("/")) }

func headroomGauge(root fs.FS) func() Headroom {
	files := kernelFiles{root}
	own, v1 := files.ownGroup()
	return func() (least Headroom) {
		for dir := own; len(dir) > 1; dir = filepath.Dir(dir) {
			if h := files.headroom(dir, v1); h.Limit != 0 && (least.Limit == 0 || h.Free < least.Free) {
				least = h
			}
		}
		return least
	}
}

// These lines of memory.stat are what the kernel cannot drop. The anonymous lists include shared memory, but
// not pages that a process has given up with MADV_FREE.
var (
	unreclaimableV1 = []string{"total_active_anon ", "total_inactive_anon ", "total_unevictable "}
	unreclaimableV2 = []string{"active_anon ", "inactive_anon ", "unevictable ", "pagetables ", "kernel_stack ", "slab_unreclaimable ", "sock "}
)

func (k kernelFiles) headroom(dir string, v1 bool) Headroom {
	file, unreclaimable := "memory.max", unreclaimableV2
	if v1 {
		file, unreclaimable = "memory.limit_in_bytes", unreclaimableV1
	}
	limit, ok := k.limit(dir, file)
	// Above memory.high the kernel kills nothing, but stalls every process of the group, including the node.
	if high, isSet := k.limit(dir, "memory.high"); isSet && (!ok || high < limit) {
		limit, ok = high, true
	}
	if !ok {
		return Headroom{}
	}
	stat := k.text(dir, "memory.stat")
	free := limit
	for _, label := range unreclaimable {
		free -= number(stat, label)
	}
	// The kernel swaps before it kills.
	swap := number(k.text("/proc/meminfo"), "SwapFree:") << 10
	if most, ok := k.limit(dir, "memory.swap.max"); ok {
		swap = min(swap, most-number(k.text(dir, "memory.swap.current"), ""))
	} else if both, ok := k.limit(dir, "memory.memsw.limit_in_bytes"); ok {
		swap = min(swap, both-limit-number(stat, "total_swap "))
	}
	return Headroom{Limit: limit, Free: free + max(0, swap)}
}

// Anonymous returns the memory and swap that a process uses, without mapped files. It is 0 if the process has ended.
func Anonymous(pid int) int64 {
	b, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	status := string(b)
	return (number(status, "RssAnon:") + number(status, "RssShmem:") + number(status, "VmSwap:")) << 10
}
