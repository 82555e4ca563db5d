package enginetest

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// specimen holds the files of a group whose replicas were killed, and a record of the
// group until the kill. Each run starts with a copy of the files.
type specimen struct {
	group  engine.GroupIdentity
	now    []*image
	older  []*image // an earlier state of the files, which lacks the last writes
	record *record

	newest, early []byte // the newest acknowledged command, and a much older one

	foreign *specimen // another group on the same nodes
}

// quiet is the time between the last write and the kill. Without this pause, an engine
// could not distinguish damage to the last data from an interrupted write.
const quiet = time.Second

// specimenKind describes a specimen.
type specimenKind struct {
	id      byte // of the group
	voters  int
	lagging bool // the replica with the highest index lacks the writes after the restart
	isBusy  bool // the kill follows the last write at once, and the log has grown into further files
}

// newSpecimen creates a group's files: two snapshots, entries above and below them, and
// writes from before and after a restart.
func newSpecimen(t *testing.T, s Start, k specimenKind) (x *specimen) {
	t.Helper()
	inBubble(t, func(t *testing.T) {
		b := &engineGroup{t: t, s: s, network: newNetwork(s), group: engine.GroupIdentity{ID: engine.UUID{k.id}, Name: "damaged"}, record: newRecord(t)}
		var first []engine.Member
		for i := range k.voters {
			first = append(first, engine.Member{ID: nodeID(i)})
		}
		for range k.voters {
			b.add(first).start()
		}
		x = &specimen{group: b.group, record: b.record}
		b.settle(append(times(7, 60), 5000, 20_000)...)
		b.snapshotAll()
		x.early = b.settle(times(int(k.id)%5+4, 90)...)
		b.snapshotAll()
		b.settle(times(6, 110)...)
		for _, n := range b.nodes {
			n.closeCleanly()
			x.older = append(x.older, b.image(n))
			n.first = nil // like a Node, which gives the engine the first members only at the first start
		}
		running := b.nodes
		if k.lagging {
			running = running[:k.voters-1]
		}
		for _, n := range running {
			n.start()
		}
		b.settle(times(3, 70)...)
		if k.isBusy {
			b.settle(times(30, 20_000)...)
		}
		x.newest = b.settle(100)
		if !k.isBusy {
			time.Sleep(quiet)
		}
		synctest.Wait()
		for _, n := range b.nodes {
			x.now = append(x.now, b.image(n))
		}
		for _, n := range running {
			n.closeCleanly()
		}
	})
	return x
}

// settle writes commands, waits until the hosts of all running replicas have received
// them, and returns the last command.
func (b *engineGroup) settle(sizes ...int) []byte {
	b.t.Helper()
	last := b.write(sizes...)
	for _, n := range b.live() {
		b.until(string(n.id)+" has received it", func() bool { return n.host.at() >= last })
	}
	ref := uint64(len(b.record.sent))
	return proposalData(ref, b.record.sent[ref-1].size)
}

func (b *engineGroup) snapshotAll() {
	b.t.Helper()
	for _, n := range b.live() {
		n.snapshot(3000)
	}
}

func (b *engineGroup) image(n *member) *image {
	b.t.Helper()
	im, err := readImage(n.dir)
	if err != nil {
		b.t.Fatal(err)
	}
	return im
}

// run calls f with a copy of the killed group, in its own synctest bubble. No replica of the
// copy is running yet.
func (x *specimen) run(t *testing.T, s Start, f func(b *engineGroup)) {
	t.Helper()
	inBubble(t, func(t *testing.T) {
		b := &engineGroup{t: t, s: s, network: newNetwork(s), group: x.group, record: x.record.clone(t)}
		for i := range x.now {
			n := b.add(nil)
			if err := x.now[i].write(n.dir); err != nil {
				t.Fatal(err)
			}
		}
		f(b)
	})
}

func (r *record) clone(t *testing.T) *record {
	return &record{t: t, sent: slices.Clone(r.sent), log: maps.Clone(r.log), order: slices.Clone(r.order)}
}

// acked returns the highest position of an acknowledged proposal.
func (r *record) acked() (last engine.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.sent {
		if p.told && p.outcome.Err == nil {
			last = max(last, p.outcome.Position)
		}
	}
	return last
}
