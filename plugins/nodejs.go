package plugins

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/system/shebang"
)

// nodeReserveMax bounds the memory that Node maps at its start without using it. RLIMIT_DATA counts that as
// data. Node 24 maps 512 MiB for compiled code, and every version the stacks of its threads.
const nodeReserveMax = 1 << 30

var nodeProgram = regexp.MustCompile(`(^|/)node(js)?[\d.-]*$`)

// runsOnNode reports whether a program is Node, or names it after "#!". Its copy is at the second path.
func runsOnNode(name, copied string) bool {
	if c := shebang.Of(copied); c.Interpreter != "" {
		return nodeProgram.MatchString(c.Interpreter) || slices.ContainsFunc(c.Args, nodeProgram.MatchString) // as after env
	}
	return nodeProgram.MatchString(name)
}

// nodeHeapBytes returns the limit for V8's heap, or 0 for V8's own choice: half of the memory, and at most 4 GiB.
// own is the plugin's limit and shared the lowest one of the host; 0 is none.
//
// V8 ends the process at its limit. Under the shared limit, the host must therefore refuse writes first. Under its
// own limit, V8 must collect garbage before the kernel steps in, so the rest of the process needs room.
func nodeHeapBytes(own, shared int64) int64 {
	const besideHeap = 96 << 20
	heap := max(own/2, own/10*9-besideHeap)
	if heap == 0 || shared != 0 && shared < heap {
		return shared
	}
	return heap
}

// withNodeHeap returns env with a limit for V8's heap. A limit in env's own NODE_OPTIONS comes later, and so counts.
func withNodeHeap(env []string, heapBytes int64) []string {
	const key = "NODE_OPTIONS="
	if heapBytes == 0 {
		return env
	}
	options := fmt.Sprintf("%s--max-old-space-size=%d", key, heapBytes>>20)
	for _, v := range env {
		if own, ok := strings.CutPrefix(v, key); ok {
			options += " " + own
		}
	}
	return append(slices.Clone(env), options) // of equal keys, package exec passes the last
}

// withMallocSettings returns env with settings that make glibc return large buffers to the system once they are freed.
// A value in env comes later, and so counts.
//
// By default glibc raises its threshold up to 32 MiB, and keeps smaller blocks in a heap that shrinks only from its end.
// Node cannot call malloc_trim, so the buffers of a restore would stay, and the host would take them for state.
// Those that come from a socket have up to 64 KiB. The pad keeps room for them at the end of the heap, which saves a
// mapping for each read.
func withMallocSettings(env []string) []string {
	return slices.Concat([]string{"MALLOC_MMAP_THRESHOLD_=32768", "MALLOC_TOP_PAD_=1048576"}, env)
}
