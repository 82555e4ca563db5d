package sharedlog

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage/memfs"
)

// rig is a log on a disk in memory. The test takes the place of the journals, so it decides when a writer flushes.
// The tests with real journals are in package journal.
type rig struct {
	*Log
	t     *testing.T
	disk  *memfs.FS
	close func() error // may be called again
}

const nodeDir = "node"

// newRig returns a log that is not open yet. A single writer is enough to begin its session.
func newRig(t *testing.T, disk *memfs.FS, change func(*Config)) *rig {
	disk.Put(nodeDir+"/identity", nil) // a node has made its directory durable before it opens the log
	c := Config{FS: disk, Dir: nodeDir, FileBytes: 64 * block, ActiveMin: 1, Apply: func(*Backlog) error { return nil }}
	if change != nil {
		change(&c)
	}
	l := New(c)
	return &rig{l, t, disk, sync.OnceValue(l.Close)}
}

// open opens the log until the end of the test.
func (r *rig) open() *rig {
	r.t.Helper()
	if err := r.Open(); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = r.close() })
	return r
}

// tryWriter returns a new writer, and its ID after the log has had the chance to begin a session.
func (r *rig) tryWriter() (*Writer, ID) {
	w := r.NewWriter()
	w.BeginWrite()
	synctest.Wait()
	id, _ := w.BeginWrite()
	return w, id
}

func (r *rig) writer() (*Writer, ID) {
	r.t.Helper()
	w, id := r.tryWriter()
	if id == (ID{}) {
		r.t.Fatalf("the log has no session: %+v", r.Stats())
	}
	return w, id
}

func tryAppend(w *Writer, text string) bool { return w.Append(0, [][]byte{[]byte(text)}) }

func (r *rig) append(w *Writer, text string) {
	r.t.Helper()
	if !tryAppend(w, text) {
		r.t.Fatalf("the log refuses a write of %d bytes: %+v", len(text), r.Stats())
	}
}

// afterPowerCuts calls check with the backlog that each of several power cuts would leave now.
func (r *rig) afterPowerCuts(check func(*Backlog)) {
	r.t.Helper()
	for seed := range uint64(16) {
		b, err := Read(r.disk.Crash(rand.New(rand.NewPCG(seed, seed))), nodeDir)
		if err != nil || b.Damage() != nil {
			r.t.Fatalf("after a power cut, Read returns %v, and the damage is %v", err, b.Damage())
		}
		check(b)
	}
}

// expectDurable fails unless a writer's backlog has these writes after a power cut.
func (r *rig) expectDurable(id ID, texts ...string) {
	r.t.Helper()
	r.afterPowerCuts(func(b *Backlog) {
		writes, _ := b.Of(id)
		for _, text := range texts {
			if !slices.ContainsFunc(writes, func(w Write) bool { return string(w.Data) == text }) {
				r.t.Fatalf("a power cut loses the write %.20q", text)
			}
		}
	})
}
