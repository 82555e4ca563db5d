package life

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

var (
	errCause  = errors.New("the cause")
	unchecked = &service.Replay{AnswersOnly: true}
	rewritten = &service.Replay{Differs: 7, BuildChange: service.BuildChange{
		Was: service.Build{Version: "1", SHA256: "a"}, Now: service.Build{Version: "2", SHA256: "b"},
	}}
	aHalt          = &Halt{}
	haltOfNewBuild = &Halt{HaltedCommand: service.HaltedCommand{ByNewBuild: true}}

	requests = []Request{Query, Capture, Snapshot, Follower, Export}
	calls    = []Call{{}, {Slow: true}, {Hangs: true}, {Slow: true, Hangs: true}, {Loads: true}, {Slow: true, Loads: true}}
)

func (s *State) after(all ...Event) *State {
	for _, e := range all {
		s = s.On(e, errCause, time.Time{})
	}
	return s
}

func running() *State { return New(time.Time{}).after(Started, Loaded, Served, CaughtUp) }

// successors returns what each event and each finding makes of a state.
func successors(s *State) []*State {
	all := []*State{
		s.WithQuarantine(""), s.WithQuarantine("it differs"),
		s.WithReplay(nil), s.WithReplay(unchecked), s.WithReplay(rewritten),
		s.WithHalt(nil), s.WithHalt(aHalt), s.WithHalt(haltOfNewBuild),
	}
	for e := range events {
		all = append(all, s.after(e))
	}
	return all
}

// forEachState visits every state that any sequence of events and findings leads to, also sequences that no applier
// produces. States that differ only in their counters are one.
func forEachState(t *testing.T, visit func(s *State, require func(holds bool, what string))) {
	seen, queue := map[State]bool{}, []*State{New(time.Time{})}
	for ; len(queue) > 0; queue = queue[1:] {
		s := *queue[0]
		s.doubts, s.restarts, s.lost = 0, 0, nil
		if seen[s] {
			continue
		}
		seen[s] = true
		visit(&s, func(holds bool, what string) {
			if !holds {
				t.Helper()
				t.Fatalf("%s: %+v", what, s)
			}
		})
		queue = append(queue, successors(&s)...)
	}
	t.Logf("%d states", len(seen))
}

func TestEveryStateKeepsTheInvariants(t *testing.T) {
	phases := map[Phase]bool{}
	forEachState(t, func(s *State, require func(bool, string)) {
		phases[s.phase] = true
		require(s.Check() == nil, fmt.Sprint(s.Check()))
		before := *s
		for _, next := range successors(s) {
			require(s.phase != Stopped || next.phase == Stopped, "a closed replica goes on")
			require(next.phase != Running || s.phase == Running || s.phase == Replaying, "a machine runs without a replay")
			require(!s.unproven || next.unproven || next.phase == Running, "a doubt ends before a machine has caught up")
		}
		require(*s == before, "a change has modified the earlier state")
		for e := range events {
			next := s.after(e)
			require(next.quarantine == s.quarantine && next.replay == s.replay && next.halt == s.halt, "an event changes a finding")
		}
	})
	if len(phases) != int(Stopped)+1 {
		t.Errorf("only these phases were reached: %v", phases)
	}
}

func TestCheckFindsEachViolation(t *testing.T) {
	for i, s := range []State{
		{phase: Halted},
		{phase: Running, failed: true},
		{phase: Running, aside: true},
		{phase: Starting, skipping: true, failed: true},
	} {
		if err := s.Check(); err == nil || err.Error()[0] != byte('1'+i) {
			t.Errorf("invariant %d: %v", i+1, err)
		}
	}
}

func TestGateInEveryState(t *testing.T) {
	forEachState(t, func(s *State, require func(bool, string)) {
		differs := s.quarantine != "" || s.replay == rewritten
		works := s.serving && (s.phase == Running || s.phase == Halted)
		for r, isOpen := range map[Request]bool{
			Query:    !differs && works,
			Capture:  !differs && works,
			Snapshot: !differs && works && (s.phase != Halted || s.halt != haltOfNewBuild),
			Follower: !differs && !s.unproven && !s.leaving && !s.aside,
			Export:   !differs && !s.unproven,
		} {
			refusal := s.Refusal(r)
			require((refusal == nil) == isOpen, fmt.Sprintf("request %d gets %v", r, refusal))
			if refusal == nil {
				continue
			}
			require(engine.HappenedOf(refusal) == engine.No, "a refusal leaves open what has happened")
			elsewhere := errors.Is(refusal, engine.ErrNotLeader)
			require(elsewhere == (r == Follower || r == Query && s.aside), fmt.Sprintf("request %d is misdirected by %v", r, refusal))
		}
	})
}

func TestJudgementsAgreeInEveryState(t *testing.T) {
	forEachState(t, func(s *State, require func(bool, string)) {
		for _, c := range calls {
			healthy, shown := s.IsHealthy(c), s.Status(c)
			require(healthy == (shown.State == "running"), "the status and the health disagree")
			require(!healthy || s.MayLead(c), "a healthy replica may not lead")
			require(!healthy || !s.serving || s.Refusal(Query) == nil, "a healthy replica refuses queries")
			require(!healthy || !s.IsFailing(c) && !s.IsLoading(), "a healthy machine fails or loads")
			require(!s.MayLead(c) || healthy || s.skipping && !c.Hangs, "a replica leads that neither works nor skips")
			require(!s.MayLead(c) || !s.IsDistrusted() && !s.aside, "a replica leads that must not answer")
			require(!s.IsLoading() || !s.IsFailing(c), "requests wait for a machine that fails")
			require(shown.Err != "" || slices.Contains([]string{"starting", "replaying", "running", "stopped"}, shown.State), "no reason is shown")
		}
	})
}

func TestOnlyAClosedReplicaCannotRecover(t *testing.T) {
	forEachState(t, func(s *State, require func(bool, string)) {
		mended := s.WithQuarantine("").WithReplay(nil).after(AskedBack, Started, Loaded, Served, CaughtUp)
		answers := !slices.ContainsFunc(requests, func(r Request) bool { return mended.Refusal(r) != nil })
		require((answers && mended.IsHealthy(Call{}) && !mended.LacksState()) == (s.phase != Stopped), "no way back")
	})
}

func TestPassDoesNotOutliveADoubt(t *testing.T) {
	forEachState(t, func(s *State, require func(bool, string)) {
		for _, doubt := range []Event{Doubted, MetNewProgram} {
			later := s.after(doubt, Started, Loaded, Served, CaughtUp)
			require(later.RefusalOf(s.PassFor(Follower)) != nil && later.RefusalOf(s.PassFor(Export)) != nil, "an old pass is valid")
			require((later.RefusalOf(later.PassFor(Export)) == nil) == (later.Refusal(Export) == nil), "a new pass is not")
		}
	})
}

func TestStories(t *testing.T) {
	type outcome struct {
		shown             string
		restarts          int
		leads, isWaitedOn bool
	}
	for story, c := range map[string]struct {
		events []Event
		want   outcome
	}{
		"a machine is lost":                  {[]Event{Withdrawn, Lost}, outcome{"down", 1, false, false}},
		"nobody waits for its successor":     {[]Event{Lost, Started, Loaded}, outcome{"replaying", 1, false, false}},
		"each failed start counts":           {[]Event{Lost, Started, Lost, Lost}, outcome{"down", 2, false, false}},
		"a snapshot is installed":            {[]Event{Withdrawn, Started}, outcome{"starting", 0, false, true}},
		"a leader leads through a skip":      {[]Event{SkipBegan, Started, Loaded}, outcome{"replaying", 1, true, true}},
		"but not after a loss":               {[]Event{Lost, Started, Loaded, SkipBegan}, outcome{"starting", 2, false, false}},
		"nor when no decision has come":      {[]Event{SkipBegan, Loaded, SkipEnded}, outcome{"replaying", 1, false, true}},
		"a halted machine is resumed":        {[]Event{ReachedHalt, Resumed, CaughtUp}, outcome{"running", 0, true, false}},
		"standing aside is no restart":       {[]Event{AskedAside, StoodAside}, outcome{"down", 0, false, false}},
		"a rebuild does not end it":          {[]Event{AskedAside, StoodAside, Rebuilt}, outcome{"down", 0, false, false}},
		"a rebuild ends the pause of a loss": {[]Event{Lost, Rebuilt}, outcome{"starting", 1, false, false}},
		"a lack of state is no failure":      {[]Event{Started, FoundNoState}, outcome{"starting", 0, false, true}},
		"a new program replays first":        {[]Event{MetNewProgram}, outcome{"replaying", 0, false, true}},
	} {
		s := running().after(c.events...)
		m := s.Status(Call{})
		if got := (outcome{m.State, m.Restarts, s.MayLead(Call{}), s.IsLoading()}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", story, got, c.want)
		}
	}
}
