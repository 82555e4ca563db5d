package vsr

import "testing"

func TestConfigIsChecked(t *testing.T) {
	for name, spoil := range map[string]func(*Config){
		"no ID":       func(c *Config) { c.ID = 0 },
		"no pipeline": func(c *Config) { c.PipelineMax = 0 },
	} {
		cfg := DefaultConfig()
		cfg.ID = 1
		spoil(&cfg)
		if _, err := New(cfg, State{Record: Joiner(cfg.ID, "")}); err == nil {
			t.Errorf("a replica starts with %s", name)
		}
	}
}

// Until the mark "never started" is gone from the disk, a restart in memory mode would not recover. So the replica must stay silent.
func TestBootingReplicaDoesNothing(t *testing.T) {
	cfg := DefaultConfig()
	cfg.ID = 2
	r, err := New(cfg, State{Record: &Record{Members: idleReplica(t, 2).members, Virgin: true}})
	if err != nil {
		t.Fatal(err)
	}
	r.Take()
	r.Hold(true)
	r.Hold(false)
	for range 2 * cfg.SuspectTicksMax {
		r.Tick()
	}
	if out := r.Take(); !out.IsEmpty() {
		t.Errorf("it does %+v", out)
	}
}

func TestHeldReplicaDoesNothing(t *testing.T) {
	r, primary := idleReplica(t, 2), idleReplica(t, 1)
	r.cfg.ApplyMax = 1
	for range 3 {
		primary.prepare(Batch{Kind: KindNoop})
	}
	for _, m := range primary.Take().Send {
		if m.To == 2 {
			r.Step(&m)
		}
	}
	r.learnCommit(2)
	r.Take()
	r.Hold(true)
	r.Persisted(r.issued)
	r.Hold(true)
	if out := r.Take(); !out.IsEmpty() {
		t.Errorf("it does %+v", out)
	}
	r.Hold(false)
	if out := r.Take(); len(out.Apply) != 1 || len(out.Promise) != 1 || out.Promise[0].Op != 3 {
		t.Errorf("once released, it does %+v", out)
	}
}

// A ticket that is reported again says nothing new, neither about the writes nor about the disk's health.
func TestOldTicketIsIgnored(t *testing.T) {
	r := idleReplica(t, 2)
	if r.Tick(); r.PendingTicks() != 0 {
		t.Error("a disk without writes seems to hang")
	}
	done := r.write(Write{Kind: WriteHeal})
	r.write(Write{Kind: WriteHeal})
	r.Persisted(done)
	r.Tick()
	r.Persisted(done)
	r.Persisted(done - 1)
	if r.durable != done || r.PendingTicks() != 1 {
		t.Errorf("ticket %d is durable, and the disk has hung for %d ticks", r.durable, r.PendingTicks())
	}
}

func TestMisaddressedMessages(t *testing.T) {
	r := idleReplica(t, 1)
	r.Step(&Message{Kind: Commit, From: 1, To: 1})
	r.Step(&Message{Kind: kindCount, From: 2, To: 1})
	if n := r.notes[NoteMisaddressed]; n != 2 {
		t.Errorf("%d of 2 were dropped", n)
	}
}

func TestFirstPrimaryWaitsToBeAccepted(t *testing.T) {
	if idleReplica(t, 1).IsAccepted() {
		t.Error("it is accepted without any answer")
	}
	for name, happen := range map[string]func(*Replica){
		"a view change":            func(r *Replica) { r.view = 3 },
		"a commit":                 func(r *Replica) { r.commit = 1 },
		"an answer to a heartbeat": func(r *Replica) { agreeToRest(r, offeredRest(r), 2) },
	} {
		r := idleReplica(t, 1)
		if happen(r); !r.IsAccepted() {
			t.Errorf("it is not accepted after %s", name)
		}
	}
}

func TestPositionOfAnOp(t *testing.T) {
	r := idleReplica(t, 2)
	r.rebaseLog(&Snapshot{Header: Header{Checksum: 1, Op: 4, First: 7, Count: 2}, Next: 9})
	r.log.extend(5)
	r.log.at(5).Header = Header{Checksum: 2, Op: 5, First: 9, Count: 1}
	if inSnapshot, unlinked := r.positionOf(4), r.positionOf(5); inSnapshot != 8 || unlinked != 0 {
		t.Errorf("the snapshot ends at %d, and an entry that may be superseded at %d", inSnapshot, unlinked)
	}
}

func TestOutputAndEntries(t *testing.T) {
	if (&Output{Install: &Snapshot{}}).IsEmpty() {
		t.Error("a snapshot to install is nothing to do")
	}
	if (&Write{Kind: WriteTrim, Op: 9}).Trims(1) {
		t.Error("a trim that names no snapshot deletes one")
	}
	if h := (Header{Size: 1}); !(&Entry{Header: h}).InJournal() || (&Entry{h, []byte{1}}).InJournal() || (&Entry{}).InJournal() {
		t.Error("only a body that has bytes and is not in memory is in the journal")
	}
	if (&Log{}).holds(1, 1) {
		t.Error("an empty log holds an entry")
	}
	if got := KindNoop.String() + " " + (KindNoop + 1).String(); got != "noop unknown" {
		t.Errorf("the last kind and the next are %s", got)
	}
}
