package vsr

import (
	"slices"
	"testing"
)

const restTicks = 1000

// idleReplica returns one of three voters in view 0, with an empty log and nothing to do. Replica 1 is the primary.
func idleReplica(t *testing.T, id ID) *Replica {
	t.Helper()
	cfg := DefaultConfig()
	cfg.ID, cfg.RestTicks = id, restTicks
	members := NewMembership(Member{ID: 1, Role: Voter}, Member{ID: 2, Role: Voter}, Member{ID: 3, Role: Voter})
	r, err := New(cfg, State{Record: &Record{Members: members, Virgin: true}})
	if err != nil {
		t.Fatal(err)
	}
	r.Persisted(r.issued)
	r.Take()
	return r
}

// offeredRest lets a primary send a heartbeat, and returns it.
func offeredRest(r *Replica) Message {
	r.sendHeartbeat()
	return r.Take().Send[0]
}

func agreeToRest(r *Replica, offer Message, from ID) {
	r.Step(&Message{Kind: CommitOK, From: from, To: r.id, Seq: offer.Seq, Checksum: offer.Checksum})
}

// restingReplica returns a replica whose whole group has agreed to the offer in heartbeat 1.
func restingReplica(t *testing.T, id ID) *Replica {
	t.Helper()
	r := idleReplica(t, 1)
	offer := offeredRest(r)
	if id == 1 {
		agreeToRest(r, offer, 2)
		agreeToRest(r, offer, 3)
	} else {
		r, offer.To = idleReplica(t, id), id
		r.Step(&offer)
	}
	if r.Take(); r.Rest() == 0 {
		t.Fatal("an idle group does not rest")
	}
	return r
}

// A resting replica gets no ticks, so it would never finish any of this work.
func TestUnfinishedWorkPreventsRest(t *testing.T) {
	for name, row := range map[string]struct {
		id    ID
		begin func(*Replica)
	}{
		"a view change":     {2, func(r *Replica) { r.phase = ViewChange }},
		"a hold":            {2, func(r *Replica) { r.Hold(true) }},
		"a write":           {2, func(r *Replica) { r.write(Write{Kind: WriteHeal}) }},
		"a full disk":       {2, func(r *Replica) { r.Full(true) }},
		"a damaged journal": {2, func(r *Replica) { r.Damaged(1, 1) }},
		"a snapshot":        {2, func(r *Replica) { r.fetch.snapshot = &Snapshot{} }},
		"a missing entry":   {2, func(r *Replica) { r.backup.primaryHead = 1 }},
		"a suspicion":       {2, (*Replica).suspect},
		"a read":            {2, func(r *Replica) { _ = r.ReadIndexAtBackup(1, true) }},
		"a lost quorum":     {1, func(r *Replica) { r.prim.lostQuorum = true }},
		"a hand-over":       {1, func(r *Replica) { r.prim.transfer.to = 2 }},
		"a proof":           {1, func(r *Replica) { r.prim.proof.id = 4 }},
		"an announcement":   {1, func(r *Replica) { r.prim.announcement = &Notification{} }},
		"an uncommitted op": {1, func(r *Replica) { r.Persisted(r.log.at(r.prepare(Batch{Kind: KindNoop})).ticket) }},
		"an op to apply": {1, func(r *Replica) {
			r.Persisted(r.log.at(r.prepare(Batch{Kind: KindNoop})).ticket)
			r.commit = 1
		}},
	} {
		r := idleReplica(t, row.id)
		if !r.mayRest() {
			t.Fatal("an idle replica may not rest")
		}
		if row.begin(r); r.mayRest() {
			t.Errorf("replica %d may rest despite %s", row.id, name)
		}
	}
}

func TestWhenAPrimaryOffersRest(t *testing.T) {
	r := idleReplica(t, 1)
	op := r.prepare(Batch{Kind: KindNoop})
	r.Persisted(r.issued)
	acknowledge := func(from ID) {
		r.Step(&Message{Kind: PrepareOK, From: from, To: 1, Op: op, Checksum: r.log.at(op).Checksum})
		r.Take()
	}
	expect := func(offers bool, when string) {
		t.Helper()
		if got := offeredRest(r).Checksum != 0; got != offers {
			t.Errorf("%s: offers a rest: %t", when, got)
		}
	}
	acknowledge(2)
	r.now = r.prim.offerAt
	expect(false, "a backup that answers lacks the op")
	r.now = uint64(r.cfg.SuspectTicksMax)
	expect(true, "that backup has long been silent")
	acknowledge(3)
	r.postponeRest()
	expect(false, "it has just had work")
}

func TestWhenAPrimaryBeginsToRest(t *testing.T) {
	r := idleReplica(t, 1)
	offer := offeredRest(r)
	agreeToRest(r, offer, 2)
	if r.Rest() != 0 {
		t.Error("it does not wait for the other backup")
	}
	r.now += uint64(r.cfg.SuspectTicksMax)
	agreeToRest(r, offer, 2)
	if r.Rest() == 0 || !r.RestsWith(2) || r.RestsWith(3) || r.RestsWith(9) {
		t.Error("it does not rest with the one backup that is left")
	}

	for name, interrupt := range map[string]func(*Replica){
		"it has withdrawn its offer": (*Replica).postponeRest,
		"it has new work":            func(r *Replica) { r.prim.transfer.to = 9 },
	} {
		r := idleReplica(t, 1)
		offer := offeredRest(r)
		agreeToRest(r, offer, 2)
		interrupt(r)
		if agreeToRest(r, offer, 3); r.Rest() != 0 {
			t.Errorf("it rests although %s", name)
		}
	}
}

func TestBackupRefusesRest(t *testing.T) {
	for name, change := range map[string]func(*Replica, *Message){
		"the primary has another head": func(_ *Replica, m *Message) { m.Checksum++ },
		"its disk is full":             func(r *Replica, _ *Message) { r.Full(true) },
	} {
		r, offer := idleReplica(t, 2), offeredRest(idleReplica(t, 1))
		change(r, &offer)
		if r.Step(&offer); r.Rest() != 0 || r.Take().Send[0].Checksum != 0 {
			t.Errorf("it agrees although %s", name)
		}
	}
}

func TestWhichMessagesEndARest(t *testing.T) {
	for name, row := range map[string]struct {
		m     Message
		rests bool
	}{
		"agreement to a repeated offer": {Message{Kind: CommitOK, Seq: 2, Checksum: 1}, true},
		"agreement in another view":     {Message{Kind: CommitOK, View: 1, Seq: 2, Checksum: 1}, false},
		"a refusal":                     {Message{Kind: CommitOK, Seq: 2}, false},
		"a request":                     {Message{Kind: GetEntries, Seq: 2, Checksum: 1}, false},
	} {
		r := restingReplica(t, 1)
		if r.wakeFor(&row.m); r.rest.on != row.rests {
			t.Errorf("after %s, the primary rests: %t", name, r.rest.on)
		}
	}
	// The primary must learn that a backup has woken. Only the answer to a new heartbeat says so anyway.
	for name, row := range map[string]struct {
		m     Message
		tells bool
	}{
		"a new heartbeat":          {Message{Kind: Commit, Seq: 2}, false},
		"a copy of the offer":      {Message{Kind: Commit, Seq: 1}, true},
		"a later view's heartbeat": {Message{Kind: Commit, View: 3, Seq: 2}, true},
		"a request":                {Message{Kind: GetEntries, Seq: 2}, true},
	} {
		r := restingReplica(t, 2)
		if r.wakeFor(&row.m); r.rest.on || (len(r.Take().Send) > 0) != row.tells {
			t.Errorf("after %s, the backup rests (%t), or tells the primary: %t", name, r.rest.on, !row.tells)
		}
	}
}

// silentNodes returns an argument for Rested.
func silentNodes(ids ...ID) func(ID) uint64 {
	return func(id ID) uint64 {
		if slices.Contains(ids, id) {
			return restTicks
		}
		return 0
	}
}

func TestRestOfAPrimary(t *testing.T) {
	r := restingReplica(t, 1)
	silence := uint64(r.cfg.SilentTicks())
	r.Rested(silence, silentNodes(3))
	if r.Rest() == 0 || r.RestsWith(3) || r.peer(2).answeredAt != r.now {
		t.Fatal("it does not go on resting with the other backup")
	}
	// The node of an absent member may run without that member.
	r.Rested(1, silentNodes())
	if sent := r.Take().Send; len(sent) > 0 || r.peer(3).answeredAt != 0 {
		t.Errorf("it counts an absent member's node as an answer, or sends %v before that is due", sent)
	}
	if r.Rested(silence, silentNodes(2)); r.Rest() != 0 {
		t.Error("it rests without a quorum")
	}

	r = restingReplica(t, 1)
	if r.Rested(restTicks, silentNodes()); r.Rest() != 0 {
		t.Error("it rests beyond the limit")
	}
}

func TestRestOfABackup(t *testing.T) {
	r := restingReplica(t, 2)
	if !r.RestsWith(1) || r.RestsWith(3) {
		t.Error("it does not rely on the primary's node alone")
	}
	if r.Rested(2*restTicks, silentNodes()); r.Rest() != 0 {
		t.Error("it rests beyond the limit")
	}
	now := r.now
	if r.Rested(5, silentNodes()); r.now != now {
		t.Error("Rested moves the clock of a replica that gets ticks")
	}
}
