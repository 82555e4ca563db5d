package vsrsim

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func write(d *disk, t vsr.Ticket, e vsr.Entry) {
	d.queue = append(d.queue, vsr.Write{Kind: vsr.WriteEntry, Ticket: t, Op: e.Op, Entry: e})
}

// A crash keeps a prefix of the current flush and loses all later writes.
func TestCrashKeepsPrefix(t *testing.T) {
	for keep := range 3 {
		var d disk
		for i := range 4 {
			write(&d, vsr.Ticket(i+1), batch(vsr.Op(i+1), 0, 0))
			if i == 1 {
				d.beginFlush()
			}
		}
		d.crash(keep)
		if len(d.journal) != keep || len(d.queue) != 0 {
			t.Fatalf("%d kept: %d in the journal, %d queued", keep, len(d.journal), len(d.queue))
		}
	}
}

// One flush makes consecutive entries durable. A view record gets a flush of its own.
func TestFlushes(t *testing.T) {
	var d disk
	write(&d, 1, batch(1, 0, 0))
	write(&d, 2, batch(2, 0, 0))
	d.queue = append(d.queue, vsr.Write{Kind: vsr.WriteRecord, Ticket: 3, Record: &vsr.Record{View: 1}})
	write(&d, 4, batch(2, 1, 0))
	for _, want := range []vsr.Ticket{2, 3, 4} {
		if !d.beginFlush() {
			t.Fatal("nothing to flush")
		}
		if got := d.completeFlush(d.inFlight); got != want {
			t.Fatalf("durable up to %d, want %d", got, want)
		}
	}
	if d.newest(2).entry.View != 1 || !d.holds(2, batch(2, 0, 0).Checksum) {
		t.Fatal("the superseded entry is missing in the journal or out of order")
	}
}

// A heal deletes only damage that was found before the heal was requested. Superseded
// records stay, and so does damage that is found later.
func TestHealing(t *testing.T) {
	var d disk
	for _, v := range []vsr.View{0, 1} {
		d.append(journalRecord{entry: batch(1, v, 0)})
	}
	d.append(journalRecord{entry: batch(2, 0, 0), rot: bodyless, known: 1})
	d.append(journalRecord{entry: batch(3, 0, 0), rot: bodyless})
	d.append(journalRecord{entry: batch(4, 0, 0), rot: bodyless, known: 9})
	d.heal(5)
	if len(d.journal) != 4 || d.newest(2) != nil || d.newest(1).entry.View != 1 || d.newest(3) == nil || d.newest(4) == nil || d.damaged != 2 {
		t.Fatalf("%+v", d.journal)
	}
}

// A start reports each kind of damage correctly.
func TestStateOfDamage(t *testing.T) {
	d := disk{record: &vsr.Record{}}
	for op, how := range []rot{intact, bodyless, headless, unplaced} {
		d.append(journalRecord{entry: batch(vsr.Op(op+1), 0, 0), rot: how})
	}
	st := d.state(false, nil)
	if len(st.Slots) != 3 || !st.Unplaced || st.Slots[0].Damaged || !st.Slots[1].Damaged || st.Slots[1].Checksum == 0 ||
		!st.Slots[2].Damaged || st.Slots[2].Checksum != 0 || st.Slots[2].Op != 3 {
		t.Fatalf("%+v", st)
	}
	if st = d.state(true, nil); st.Record == nil || len(st.Slots) != 0 || st.Unplaced {
		t.Fatalf("memory: %+v", st)
	}
}
