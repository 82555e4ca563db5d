package journal_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// These tests cut the power at random moments, again and again, on the same disk. After
// each cut, all writes that were reported durable must be on the disk. Later writes may be
// missing, but if one of them is missing, so are all after it. A record that was missing
// when the journal was opened must never reappear. Nothing may be reported as damage.

// history is what the disk may hold: the entries in write order, and the view records,
// each with the number of entries before it.
type history struct {
	entries []vsr.Entry
	records []recordAt
	trimmed vsr.Op // entries below this op may be missing
}

type recordAt struct {
	view    vsr.View
	entries int        // how many entries were written before the view record
	ticket  vsr.Ticket // 0: from an earlier opening
}

// crashRun is a disk that goes through many openings and power cuts.
type crashRun struct {
	t    *testing.T
	rng  *rand.Rand
	fs   *memfs.FS
	o    *owner
	h    history
	view vsr.View
	c    *chain

	reserving bool // the disk can reserve space without writing to it

	seen struct{ torn, lost, trims, kept int }

	tickets []vsr.Ticket // tickets[i] is the Ticket of h.entries[i]; 0: written in an earlier opening
	left    *memfs.FS
	durable vsr.Ticket
}

func TestPowerCuts_extended(t *testing.T) { powerCuts(t, min(12, 60/fewer)) }
func TestPowerCuts_long(t *testing.T)     { powerCuts(t, 60/fewer) }

func powerCuts(t *testing.T, lives int) {
	const cuts = 40
	var torn, lost, trims, kept int
	for life := range lives {
		r := &crashRun{t: t, rng: rand.New(rand.NewPCG(uint64(life), 1)), view: 1, c: newChain()}
		r.o, r.fs = formatted(t)
		r.fs.Garbage(life%3 == 0)
		if life%2 == 0 { // segments of different sizes
			r.o.conf.SegmentFirst, r.o.conf.SegmentBytes = 1, 256<<10
		}
		r.reserving = life%4 < 2
		r.h.records = []recordAt{{view: 1}}
		for cut := range cuts {
			if !r.cycle() {
				t.Fatalf("life %d, cut %d", life, cut)
			}
		}
		torn, lost, trims, kept = torn+r.seen.torn, lost+r.seen.lost, trims+r.seen.trims, kept+r.seen.kept
	}
	t.Logf("%d openings saw a torn write, %d a shorter log than was written, %d entries lasted, %d trims", torn, lost, kept, trims)
	if torn == 0 || lost == 0 || trims == 0 || kept == 0 {
		t.Error("one of these never occurred, so the test does not cover it")
	}
}

// cycle opens the disk, checks it, writes, and cuts the power at a random moment.
func (r *crashRun) cycle() bool {
	if r.reserving {
		r.o.conf.FS = journal.Reserving(r.fs)
	}
	found := r.o.open()
	if !r.verify(&found.State) {
		return false
	}
	if r.rng.IntN(4) == 0 && !r.inspectWithoutBoot(len(found.State.Slots)) {
		return false
	}
	if found.Report.Torn > 0 {
		r.seen.torn++
	}
	r.scheduleCrash()
	for range r.rng.IntN(30) {
		r.writeSomething()
		if r.rng.IntN(3) == 0 {
			r.o.until("what was appended is durable", func() bool { return r.o.durable >= r.o.ticket })
		}
		if r.powerIsCut() {
			break
		}
	}
	r.fs.Hook(nil)
	r.o.mu.Lock()
	if r.left == nil {
		r.durable, r.left = r.o.durable, r.fs.Crash(r.rng)
	}
	r.o.mu.Unlock()
	r.o.close()
	r.o, r.fs = r.o.onDisk(r.left), r.left
	return true
}

// scheduleCrash makes the power fail before a random later operation.
func (r *crashRun) scheduleCrash() {
	r.left = nil
	after := r.rng.IntN(60)
	rng := rand.New(rand.NewPCG(r.rng.Uint64(), 2)) // not r.rng, because the hook runs in other goroutines
	fs := r.fs
	fs.Hook(func(op memfs.Op) error {
		r.o.mu.Lock()
		defer r.o.mu.Unlock()
		if after--; after == 0 && r.left == nil { // this may be called once more after Hook(nil)
			r.durable = r.o.durable
			r.left = fs.Crash(rng)
		}
		return nil
	})
}

func (r *crashRun) powerIsCut() bool {
	r.o.mu.Lock()
	defer r.o.mu.Unlock()
	return r.left != nil
}

func (r *crashRun) writeSomething() {
	switch r.rng.IntN(10) {
	case 0:
		r.view++
		ticket := r.o.append(vsr.Write{Kind: vsr.WriteRecord, Record: record(r.view)})
		r.h.records = append(r.h.records, recordAt{r.view, len(r.h.entries), ticket})
		if r.rng.IntN(2) == 0 && r.c.op > 3 { // the next writes may replace the last one or two entries
			r.c = &chain{op: r.c.op - vsr.Op(r.rng.IntN(3)), parent: vsr.Checksum(r.rng.Uint64()), first: r.c.first}
		}
	case 1:
		if r.c.op > 40 {
			r.h.trimmed = max(r.h.trimmed, r.c.op-40)
			r.o.append(vsr.Write{Kind: vsr.WriteTrim, Op: r.h.trimmed})
			r.seen.trims++
		}
	case 2:
		r.o.append(vsr.Write{Kind: vsr.WriteHeal})
	default:
		var ws []vsr.Write
		for range 1 + r.rng.IntN(6) {
			body := make([]byte, r.rng.IntN(4)*r.rng.IntN(1500))
			for i := range body {
				body[i] = byte(r.rng.Uint32())
			}
			ws = append(ws, r.c.write(r.view, body))
		}
		last := r.o.append(ws...)
		for i := range ws {
			r.h.entries = append(r.h.entries, ws[i].Entry)
			r.tickets = append(r.tickets, last-vsr.Ticket(len(ws)-1-i))
		}
	}
}

// verify compares the contents that were found with the history. Then these contents
// become the new history.
func (r *crashRun) verify(st *vsr.State) bool {
	bad := func(format string, args ...any) bool {
		r.t.Errorf("after %d entries, durable %d: %s; found %v", len(r.h.entries), r.durable, fmt.Sprintf(format, args...), ops(st))
		return false
	}
	if st.Unplaced || st.SnapshotDamaged {
		return bad("a power cut is reported as damage")
	}
	least := 0
	for i, at := range r.tickets {
		if at <= r.durable {
			least = i + 1
		}
	}
	// The found entries must match the history, except for trimmed ones.
	i := 0
	for _, s := range st.Slots {
		for i < len(r.h.entries) && r.h.entries[i].Checksum != s.Checksum && r.h.entries[i].Op < r.h.trimmed {
			i++
		}
		if s.Damaged || i == len(r.h.entries) || r.h.entries[i].Header != s.Header {
			return bad("entry %d differs from what was written", i)
		}
		i++
	}
	for i < least && r.h.entries[i].Op < r.h.trimmed {
		i++
	}
	if i < least {
		return bad("%d entries were durable, but only %d were found", least, i)
	}
	if i < len(r.h.entries) {
		r.seen.lost++
	}
	r.seen.kept += i - least
	if !r.verifyRecord(st, i) {
		return false
	}
	r.h.entries = slices.Clip(r.h.entries[:i])
	r.tickets = make([]vsr.Ticket, i)
	r.durable = 0
	r.c = newChain()
	if i > 0 {
		last := r.h.entries[i-1].Header
		r.c = &chain{op: last.Op, parent: last.Checksum, first: last.Next()}
	}
	return true
}

// verifyRecord checks that the view record is one that was written, and at least as new
// as the last durable one. All entries that were written before this record must be on the
// disk.
func (r *crashRun) verifyRecord(st *vsr.State, entries int) bool {
	at := slices.IndexFunc(r.h.records, func(x recordAt) bool { return x.view == st.Record.View })
	if at < 0 {
		r.t.Errorf("record of view %s was never written", st.Record.View)
		return false
	}
	for i, x := range r.h.records {
		if i > at && x.ticket <= r.durable {
			r.t.Errorf("record of view %s was durable, found %s", x.view, st.Record.View)
			return false
		}
	}
	if r.h.records[at].entries > entries {
		r.t.Errorf("the record of view %s was written after %d entries, but only %d were found", st.Record.View, r.h.records[at].entries, entries)
		return false
	}
	r.h.records = []recordAt{{view: st.Record.View}}
	return true
}

// TestRecordsInPowerCuts uses large view records, so that a power cut can tear each
// copy.
func TestRecordsInPowerCuts(t *testing.T) {
	rng := rngOf(11)
	large := func(view vsr.View) *vsr.Record {
		r := record(view)
		r.Log.Headers = make([]vsr.Header, 40)
		for i := range r.Log.Headers {
			r.Log.Headers[i].Op, r.Log.Headers[i].View = vsr.Op(i+1), view
		}
		r.Log.Head, r.Log.Claims = 40, make([]vsr.Claim, 40)
		return r
	}
	fs := memfs.New()
	o := newOwner(t, fs)
	o.conf.PipelineMax = 64
	o.format()
	view, newer := vsr.View(1), 0
	for range 400 / fewer {
		fs.Garbage(rng.IntN(2) == 0)
		if found := o.open(); found.State.Record.View < view {
			t.Fatalf("found view %s, durable was %s", found.State.Record.View, view)
		} else if view = found.State.Record.View; found.State.Record.Log != nil && view > 1 && found.State.Record.Log.Headers[39].View != view {
			t.Fatal("the record is a mixture of two")
		}
		after := 1 + rng.IntN(10) // the power fails at this operation; writing a record takes four
		var left *memfs.FS
		durable := vsr.Ticket(0)
		fs.Hook(func(op memfs.Op) error {
			if !strings.HasSuffix(op.Name, "record") {
				return nil
			}
			o.mu.Lock()
			defer o.mu.Unlock()
			if after--; after == 0 {
				left, durable = fs.Crash(rng), o.durable
			}
			return nil
		})
		o.store(vsr.Write{Kind: vsr.WriteRecord, Record: large(view + 1)})
		o.store(vsr.Write{Kind: vsr.WriteRecord, Record: large(view + 2)})
		fs.Hook(nil)
		if left == nil {
			left, durable = fs.Crash(rng), 2
		}
		o.close()
		if view += vsr.View(durable); durable > 0 {
			newer++
		}
		fs, o = left, o.onDisk(left)
	}
	if newer == 0 {
		t.Error("no record survived a power cut")
	}
}

// TestTrimmedUpToTheLastWrite: every write begins with a mark, which proves that earlier
// writes were durable. Here only the last write is left, so no mark proves anything about
// its entries. When the journal is opened again, it must still find the last entry.
func TestTrimmedUpToTheLastWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.conf.IdleAfter = time.Hour
		o.open()
		c := newChain()
		for o.j.Stats().Segments < 2 {
			o.store(c.run(1, 3000)...)
		}
		o.store(vsr.Write{Kind: vsr.WriteTrim, Op: c.op})
		synctest.Wait()
		if n := o.j.Stats().Segments; n != 1 {
			t.Fatalf("%d segments are kept", n)
		}
		left := fs.Crash(rngOf(0))
		o.close()
		o = o.onDisk(left)
		found := o.open()
		defer o.close()
		if got := ops(&found.State); !slices.Equal(got, []int{int(c.op)}) {
			t.Errorf("found %v, want op %d", got, c.op)
		}
	})
}
