package vsr

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// branches holds the entries of three views, each named by a letter. Views 1 and 2 both began with entry a.
//
//	op      1 2 3 4 5
//	view 0  a b c d e
//	view 1    w x y z
//	view 2    p q r s
var branches = func() map[byte]Header {
	entries := map[byte]Header{}
	for view, names := range []string{"abcde", "wxyz", "pqrs"} {
		parent := Header{Checksum: 1}
		if view > 0 {
			parent = entries['a']
		}
		for _, name := range []byte(names) {
			parent = Header{Checksum: Checksum(name), Parent: parent.Checksum, View: View(view), Op: parent.Op + 1, Kind: KindNoop}
			entries[name] = parent
		}
	}
	return entries
}()

// parseVote returns the log of a DoViewChange, such as "view=1 commit=1 damaged a w- x? _ z". The letters
// name entries of branches. As in scripts, "-" marks a missing body, "?" an entry that is not linked and "_" an
// unknown header. The other words set LogView, Begin, Commit, Applied, Snapshot and First.
func parseVote(text string) *Log {
	l := &Log{First: 1, Intact: true}
	fields := map[string]any{"view": &l.LogView, "begin": &l.Begin, "commit": &l.Commit, "applied": &l.Applied, "snapshot": &l.Snapshot, "first": &l.First}
	for word := range strings.FieldsSeq(text) {
		if key, value, ok := strings.Cut(word, "="); ok {
			if _, err := fmt.Sscan(value, fields[key]); err != nil {
				panic(err)
			}
			continue
		}
		if word == "damaged" {
			l.Intact = false
			continue
		}
		h, claim := branches[word[0]], Linked|Present
		if word == "_" {
			h.Op, claim = l.Head+1, 0
		}
		if strings.Contains(word, "-") {
			claim &^= Present
		}
		if strings.Contains(word, "?") {
			claim &^= Linked
		}
		l.Head, l.Headers, l.Claims = h.Op, append(l.Headers, h), append(l.Claims, claim)
	}
	l.Applied = max(l.Applied, l.Snapshot)
	l.Commit, l.Contiguous = max(l.Commit, l.Applied), l.Applied
	for l.Contiguous < l.Head {
		if _, claim := l.at(l.Contiguous + 1); claim != Linked|Present {
			break
		}
		l.Contiguous++
	}
	return l
}

// parseVotes returns a choice that has received the given logs from the replicas 1, 2 and so on.
func parseVotes(votes ...string) *logChoice {
	c := &logChoice{}
	for i, text := range votes {
		c.add(ID(i+1), parseVote(text))
	}
	return c
}

// entryNames is the inverse of parseVote for headers.
func entryNames(headers ...Header) string {
	var names []string
	for _, h := range headers {
		name := "_"
		if h.Checksum != 0 {
			name = string(rune(h.Checksum))
		}
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

// newCandidate returns replica 1 as the candidate of a view of the given epoch. It has the given log and no other vote.
func newCandidate(t *testing.T, voters int, epoch uint64, own string) *Replica {
	t.Helper()
	var members []Member
	for i := range voters {
		members = append(members, Member{ID: ID(i + 1), Role: Voter})
	}
	st := State{Record: &Record{View: MakeView(epoch, uint64(3*voters)), Log: parseVote(own), Members: NewMembership(members...)}}
	st.Record.Members.Epoch = epoch
	for i, h := range st.Record.Log.Headers {
		if st.Record.Log.Claims[i]&Present != 0 {
			st.Slots = append(st.Slots, Slot{Entry: Entry{Header: h}})
		}
	}
	cfg := DefaultConfig()
	cfg.ID, cfg.PipelineMax = 1, 4
	r, err := New(cfg, st)
	if err != nil {
		t.Fatal(err)
	}
	r.Take()
	return r
}

// sentOfKind returns the messages of one kind that a replica has sent since the last Take.
func sentOfKind(r *Replica, kind Kind) []Message {
	return slices.DeleteFunc(slices.Clone(r.Take().Send), func(m Message) bool { return m.Kind != kind })
}

// chosenLog runs choose and describes the result.
func chosenLog(r *Replica, votes []string) string {
	c := parseVotes(votes...)
	c.choose(r)
	if c.unproven != 0 {
		return fmt.Sprintf("op %d is unproven", c.unproven)
	}
	return fmt.Sprintf("%s, commit %d", entryNames(c.headers...), c.commit)
}

func TestChooseLog(t *testing.T) {
	for _, c := range []struct {
		name   string
		voters int
		votes  []string
		want   string
	}{
		{"an unknown checksum contradicts no commit", 3, []string{"view=1 begin=3 _ _ c", "commit=1 a"}, "_, commit 1"},
		{"a known checksum counts below a gap", 3, []string{"view=1 begin=1 a w _ _ z", "a"}, "a w, commit 1"},
		{"the checksum of the head is unknown", 3, []string{"a b?", "a b?"}, "a b, commit 0"},

		{"below a gap, a log knows that its entry is committed", 3, []string{"commit=1 a b", "snapshot=4 d-"}, "a _ _ d, commit 4"},
		{"a snapshot of a later view does not break the chain", 5, []string{"snapshot=2 p-", "commit=1 a b c", "a"}, "a b c, commit 1"},
		{"the chain names an entry of an earlier view's log", 3, []string{"view=1 begin=3 a _ c", "a b"}, "a b c, commit 0"},
		{"an earlier view's log has applied the entry", 3, []string{"view=1 begin=4 _ _ _ d", "applied=1 a"}, "a, commit 1"},
		{"an applied entry is not linked", 3, []string{"view=1 begin=4 commit=4 _ _ _ d", "applied=2 a p?"}, "a _ _ d, commit 4"},
		{"an applied entry is not the one that the chain names", 5, []string{"view=1 begin=1 commit=1 a _ x", "snapshot=2 p-", "a"}, "op 2 is unproven"},

		{"the only entry is kept", 3, []string{"view=1 begin=4 a _ _ d", "a b"}, "a b, commit 0"},
		{"a damaged journal may have held another entry", 3, []string{"view=1 begin=1 damaged a _ _ y", "a b"}, "op 2 is unproven"},
		{"there are two entries", 5, []string{"view=3 begin=4 a _ _ d", "a b", "view=1 begin=1 a w"}, "op 2 is unproven"},
		{"two logs have the only entry", 5, []string{"view=1 begin=4 a _ _ d", "a b", "a b"}, "a b, commit 0"},
		{"the view may have begun with the older entry", 3, []string{"view=1 begin=1 _ _ x", "a"}, "op 1 is unproven"},
	} {
		if got := chosenLog(newCandidate(t, c.voters, 0, ""), c.votes); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestChooseLogInRecoveryEpoch(t *testing.T) {
	begun := fmt.Sprintf("view=%d begin=2 ", uint64(MakeView(epochStep, 0)))
	for _, c := range []struct {
		name  string
		votes []string
		want  string
	}{
		{"a snapshot shows that an entry was replaced", []string{"snapshot=2 p-", "view=1 a w x"}, "_ p, commit 2"},
		{"a snapshot ends with the same entry", []string{"snapshot=2 w-", "view=1 a w x"}, "a w x, commit 2"},
		{"the other entry is not part of its log", []string{"snapshot=2 w-", "view=1 a b? x"}, "a w x, commit 2"},
		{"both entries are committed", []string{"snapshot=2 b-", "view=1 commit=2 a w x"}, "a w x, commit 2"},
		{"a snapshot is below its own log's headers", []string{"snapshot=1 b c", "a b"}, "a b c, commit 1"},

		// Only a lost voter may have had b. Nacks of the survivors do not show that it was not committed.
		{"nacks do not cut an entry from before the recovery", []string{begun + "a b-", "a"}, "op 2 is unproven"},
	} {
		if got := chosenLog(newCandidate(t, 2, epochStep, ""), c.votes); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// Each case asks what one log proves about op 2 of view 1, whose entry is w (D8, A24).
func TestWhatALogDenies(t *testing.T) {
	const (
		entry   = 1 << iota // its sender never acknowledged w
		anyOne              // it acknowledged nothing at this op
		others              // it acknowledged nothing but the entry that it has
		ofView              // it has an entry of an earlier view, so it had none of view 1
		nothing = 0
	)
	for vote, want := range map[string]int{
		"a":             entry | anyOne | others,
		"a _ x":         entry | anyOne | others,
		"a b-":          entry | anyOne | others,
		"a b":           entry | others | ofView,
		"a w":           others,
		"damaged a":     nothing,
		"damaged a b":   nothing,
		"snapshot=2 b":  nothing,
		"snapshot=2 b-": nothing,
		"c d":           nothing, // op 2 is below the headers
	} {
		c := parseVotes(vote)
		l, got := c.logs[0], 0
		for i, denies := range []bool{l.nacks(2, 'w', 0), l.nacks(2, 0, 0), c.countDenyingOthers(2) == 1, l.holdsOlder(2, 1)} {
			if denies {
				got |= 1 << i
			}
		}
		if got != want {
			t.Errorf("%q denies %04b, want %04b", vote, got, want)
		}
	}
}

// A header without its body is no entry, so it does not compete with the only one.
func TestOnlyEntryIgnoresMissingBodies(t *testing.T) {
	c := parseVotes("a w-", "a b")
	c.headers = []Header{branches['a'], {Op: 2}}
	if h := c.onlyEntry(2, 1); h == nil || *h != branches['b'] {
		t.Errorf("got %+v, want b", h)
	}
}

// The chosen log ends with op 2, whose header it lacks.
func TestResolveHead(t *testing.T) {
	a, b, c, w := branches['a'], branches['b'], branches['c'], branches['w']
	cut := []Header{a, {Op: 2}, c} // op 3 was cut, but still names its parent
	for _, x := range []struct {
		name    string
		own     string
		headers []Header
		n       int
		request headerRequest
		want    string
	}{
		{"the own log has it", "a b", cut, 2, headerRequest{}, "a b"},
		{"all headers were cut", "a b", cut[2:], 0, headerRequest{}, "b"},
		{"the own log has another entry", "a w", cut, 2, headerRequest{}, "asks for b"},
		{"the own log is too short", "a", cut, 2, headerRequest{}, "asks for b"},
		{"nothing was cut", "a b", cut[:2], 2, headerRequest{}, "asks for _"},
		{"no answer yet", "a", cut, 2, headerRequest{op: 2, sum: 'b'}, "asks for b"},
		{"the checksum has become known", "a", cut, 2, headerRequest{op: 2}, "asks for b"},
		{"the answer", "a", cut, 2, headerRequest{op: 2, sum: 'b', got: &b}, "a b"},
		{"an answer with another entry", "a", cut, 2, headerRequest{op: 2, got: &w}, "asks for b"},
		{"an answer for another op", "a", cut[:2], 2, headerRequest{op: 3, got: &c}, "asks for _"},
	} {
		r := newCandidate(t, 3, 0, x.own)
		r.vc.headRequest = x.request
		choice := &logChoice{head: 2, headers: slices.Clip(slices.Clone(x.headers))[:x.n]}
		got := "waits without a request"
		if n := &r.vc.headRequest; r.resolveHead(choice) {
			got = entryNames(choice.headers...)
		} else if n.op == 2 && n.got == nil {
			got = "asks for " + entryNames(Header{Checksum: n.sum})
		}
		if got != x.want {
			t.Errorf("%s: got %s, want %s", x.name, got, x.want)
		}
	}
}

// The first vote is the candidate's own. It may lag by one op.
func TestCandidateThatLacksEntries(t *testing.T) {
	for _, c := range []struct {
		name     string
		forfeits int
		votes    []string
		want     string
	}{
		{"only a superseded log is longer", 0, []string{"view=1 begin=1 a", "a b c d"}, "begins"},
		{"it lags by one op", 0, []string{"a", "a b"}, "begins"},
		{"it lags by two ops", 0, []string{"a", "a b c"}, "hands over"},
		{"it has handed over before", 1, []string{"a", "snapshot=3 c"}, "begins"},
		{"logs with gaps may have every entry", 1, []string{"", "first=3 snapshot=3 commit=4 c d", "a b? _ d-"}, "begins"},
		{"only a snapshot has op 2", 1, []string{"a", "first=4 snapshot=3 c-", "a"}, "installs"},
		{"no snapshot would help", 1, []string{"", "damaged first=3 commit=3 _ _ c"}, "begins"},
	} {
		r := newCandidate(t, 2*len(c.votes)-1, 0, c.votes[0])
		r.cfg.LagOpsMax, r.vc.forfeits = 1, c.forfeits
		view := r.view
		for i, vote := range c.votes[1:] {
			r.Step(&Message{Kind: DoViewChange, From: ID(i + 2), To: 1, View: view, Log: parseVote(vote)})
		}
		got := "waits"
		switch {
		case r.phase == Normal:
			got = "begins"
		case r.view > view:
			got = "hands over"
		case r.vc.installing:
			got = "installs"
		}
		if got != c.want {
			t.Errorf("%s: it %s, want: it %s", c.name, got, c.want)
		}
	}
}

// The log's ring would have to hold every op up to the chosen head.
func TestCandidateFarBehindFetchesASnapshot(t *testing.T) {
	r := newCandidate(t, 3, 0, "")
	view, far := r.view, parseVote("a")
	far.Head = aheadMax + 1
	far.Headers[0].Op, far.Contiguous, far.Commit = far.Head, far.Head, far.Head
	r.Step(&Message{Kind: DoViewChange, From: 3, To: 1, View: view, Log: far})
	asks := func() bool {
		for range r.cfg.ResendTicks {
			r.Tick()
		}
		return len(sentOfKind(r, GetSnapshot)) > 0
	}
	if !asks() || r.phase != ViewChange || r.view != view {
		t.Fatalf("it is %s in view %s, want a request for a snapshot in view %s", r.phase, r.view, view)
	}
	r.Step(&Message{Kind: SnapshotOffer, From: 3, To: 1, View: view, Snapshot: &Snapshot{Header: far.Headers[0], Members: r.members, Size: 1}})
	if asks() {
		t.Error("it asks for another snapshot during the transfer")
	}
}

func TestCandidateAsksForTheHeadUntilItIsAnswered(t *testing.T) {
	r := newCandidate(t, 3, 0, "a")
	r.vc.headRequest = headerRequest{op: 2, sum: 'b'}
	r.tickCandidate()
	if got := sentOfKind(r, GetEntries); len(got) != 2 {
		t.Errorf("the requests are %+v, want one for each other voter", got)
	}
	r.Step(&Message{Kind: Entries, From: 2, To: 1, View: r.view, Entries: []Entry{{Header: branches['b']}}})
	r.tickCandidate()
	if got := sentOfKind(r, GetEntries); len(got) != 0 {
		t.Errorf("it still sends %+v", got)
	}
}
