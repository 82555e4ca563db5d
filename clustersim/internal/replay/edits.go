package replay

// An edit changes a file of the standard library. It adds no line, so stacks keep their line numbers.
type edit struct {
	// file is relative to GOROOT/src.
	file string
	// anchor is the text to replace, and in replacement, @ stands for it.
	anchor, replacement string
	// count is how often the file must contain the anchor.
	count int
}

// addedFiles maps each new file of the standard library to its source in this package.
var addedFiles = map[string]string{
	"runtime/replay_schedule.go":      "added/runtime_schedule.go.txt",
	"runtime/replay_addresses.go":     "added/runtime_addresses.go.txt",
	"internal/runtime/maps/replay.go": "added/maps.go.txt",
	"internal/sync/replay.go":         "added/sync.go.txt",
	"os/replay.go":                    "added/os.go.txt",
}

// commonEdits are those for every supported release.
var commonEdits = []edit{
	// Random numbers: the keys of hashes, maps, math/rand, select, and timers that are due together.
	{"runtime/rand.go", "globalRand.state.Init(*seed)", "*seed = [32]byte{}; @", 1},
	{"runtime/rand.go", "\nfunc rand() uint64 {", "@ if state := replayGenerator(); state != nil { return replayDraw(state) };", 1},
	{"runtime/select.go", "cheaprandn(", "replaySelect(", 1},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(replayDraw(&replay.rand))", 1},

	// A select starts its timers in the order of their channels' addresses. Order channels by age instead.
	{"runtime/chan.go", "\tlock mutex\n", "\tlock mutex; replayAge uintptr\n", 1},
	{"runtime/chan.go", "lockInit(&c.lock, lockRankHchan)", "@; c.replayAge = replayOnMakeChannel()", 1},
	{"runtime/select.go", "sortkey() uintptr {", "@ if true { return c.replayAge };", 1},

	// Whose turn it is.
	{"runtime/proc.go", "gp.bubble.changegstatus(gp, oldval, newval)", "replayOnStatus(gp, oldval, newval); @", 1},
	{"runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "@ if replayEnqueue(gp, next) { return };", 1},
	{"runtime/proc.go", "\t// Poll network.\n", "if gp := replayDequeue(); gp != nil { return gp, false, false }@", 1},
	{"runtime/proc.go", "\nfunc Gosched() {", "@ if replayYield(sys.GetCallerPC()) { return };", 1},
	// The simulator's watchdog reads this metric.
	{"runtime/metrics.go", "a.gRunnable += uint64(sched.runq.size)", "@ + replayRunnable()", 1},

	// A mutex changes the order of its waiters after a millisecond. Let that be simulated time.
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {", "@ if b := getg().bubble; b != nil { return b.now };", 1},

	// The collector empties no pool, clears no weak pointer, and runs no cleanup or finalizer.
	{"runtime/mgc.go", "if poolcleanup != nil {", "if false {", 1},
	{"runtime/mheap.go", "func internal_weak_runtime_registerWeakPointer(p unsafe.Pointer) unsafe.Pointer {", "@ replayRetain(p);", 1},
	{"runtime/mcleanup.go", "cleanup func(S), arg S) Cleanup {", "@ if replayInBubble() { return Cleanup{} };", 1},
	{"runtime/mfinal.go", "func SetFinalizer(obj any, finalizer any) {", "@ if finalizer != nil && replayInBubble() { return };", 1},

	// Pointers in the keys of a map or a sync.Map. releaseEdits has the rest.
	{"internal/sync/hashtriemap.go", "ht.keyHash = mapType.Hasher", "ht.keyHash = replayHasher(mapType.Key)", 1},
	hasherCalls("map.go", 5),
	hasherCalls("table.go", 4),
	hasherCalls("table_debug.go", 1),

	// Nodes write these into files and names.
	{"os/exec.go", "func Getpid() int {", "@ if replayInBubble() { return replayPid };", 1},
	{"os/sys.go", "func Hostname() (name string, err error) {", `@ if replayInBubble() { return "simulated", nil };`, 1},
}

// releaseEdits has the supported releases of Go, with the edits that differ between them.
//
// A release is not supported just because the anchors match. If it hashed a key in one place that
// no edit covers, maps would lose entries. Read its package internal/runtime/maps before adding it.
var releaseEdits = map[string][]edit{
	"go1.26": {
		hasherCalls("runtime.go", 3),
		hasherCalls("runtime_fast32.go", 4),
		hasherCalls("runtime_fast64.go", 4),
	},
	"go1.27": {
		hasherCalls("runtime.go", 2),
		inlinedHashes("runtime_fast32.go", 3),
		inlinedHashes("runtime_fast64.go", 3),
	},
}

const mapsDir = "internal/runtime/maps/"

func hasherCalls(file string, count int) edit {
	return edit{mapsDir + file, " typ.Hasher(", " replayHasher(typ, ", count}
}

// inlinedHashes covers the fast paths that hash a key of one word, which may be a pointer, without typ.Hasher.
func inlinedHashes(file string, count int) edit {
	const pointer = "if typ.Key.PtrBytes != 0 { k := key; hash = replayHash(typ.Key, abi.NoEscape(unsafe.Pointer(&k)), m.seed) }"
	return edit{mapsDir + file, "if memHashAESImplemented && UseAeshash {", pointer + " else @", count}
}
