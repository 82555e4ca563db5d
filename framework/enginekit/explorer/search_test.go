package explorer

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

func setupOf(t *testing.T, spec protocol.Spec, seed uint64) setup {
	t.Helper()
	s, err := newSetup(spec)
	if err != nil {
		t.Fatal(err)
	}
	s.seed = seed
	return s
}

// runsUntilFailure returns 0 if none of the runs fails.
func runsUntilFailure(s setup, runs int) int {
	for i := range runs {
		if walk(s).violation != nil {
			return i + 1
		}
		s.seed++
	}
	return 0
}

func TestAllSizesAndMinorities(t *testing.T) {
	for bug, want := range map[string]string{
		"half is a quorum":                       "",
		"a single replica never counts its vote": "there is no leader",
		"a commit waits for all replicas":        "down and no other fault",
	} {
		s := setupOf(t, raftWith(bug), 1)
		s.seed = uint64(runsUntilFailure(s, 50))
		if s.seed == 0 || !strings.Contains(walk(s).violation.text, want) {
			t.Errorf("%s: the first failure is at seed %d, and should say %q", bug, s.seed, want)
		}
	}
}

type Ping struct{}

type pinging struct {
	protocol.Protocol
	env protocol.Env
}

func (p pinging) Tick() {
	for _, to := range p.env.Members() {
		if to != p.env.Self() {
			p.env.Send(to, Ping{})
		}
	}
	p.Protocol.Tick()
}

func TestChatterChangesNothingElse(t *testing.T) {
	quiet := raftWith("")
	noisy := quiet
	noisy.Messages = append(slices.Clone(quiet.Messages), Ping{})
	noisy.New = func(env protocol.Env) protocol.Protocol { return pinging{quiet.New(env), env} }
	for seed := uint64(1); seed <= 5; seed++ {
		a, b := walk(setupOf(t, quiet, seed)), walk(setupOf(t, noisy, seed))
		if a.newestTerm != b.newestTerm || a.commands != b.commands || !slices.Contains(b.reached.delivered, "Ping") {
			t.Errorf("seed %d: term %d and %d commands, but with pings term %d and %d commands", seed, a.newestTerm, a.commands, b.newestTerm, b.commands)
		}
	}
}

type (
	Submit  struct{ Value protocol.Value }
	Ordered struct {
		Index uint64
		Entry protocol.Entry
	}
)

// sequenced has two replicas, which both lead. The first orders all commands.
type sequenced struct {
	protocol.Protocol
	env protocol.Env
}

func (sequenced) Tick()                   {}
func (s sequenced) Read(round uint64)     { s.env.ConfirmRead(round) }
func (sequenced) Status() protocol.Status { return protocol.Status{Role: protocol.Leader} }

func (s sequenced) Propose(values []protocol.Value) { s.env.Send(1, Submit{values[0]}) }

func (s sequenced) Step(_ protocol.ID, message any) {
	switch m := message.(type) {
	case Submit:
		next := Ordered{s.env.Last() + 1, protocol.Entry{Term: 1, Value: m.Value}}
		s.env.Send(1, next)
		s.env.Send(2, next)
	case Ordered:
		s.env.Put(m.Index, m.Entry)
		s.env.Commit(m.Index)
	}
}

func TestVoidedCommandNamesTheRule(t *testing.T) {
	spec := protocol.Spec{Name: "sequenced", Messages: []any{Submit{}, Ordered{}}, New: func(env protocol.Env) protocol.Protocol {
		env.SetState(protocol.State{Term: uint64(env.Self())})
		return sequenced{env: env}
	}}
	w := newWorld(setupOf(t, spec, uint64(slices.Index(sizes[:], 2))), nil)
	w.apply(event{id: 1, action: propose, at: 2})
	w.apply(event{id: 2, action: deliver, at: 1, from: 2, name: "Submit"})
	w.apply(event{id: 3, action: propose, at: 1})
	w.heal()
	if v := w.violation; v == nil || !strings.Contains(v.text, "the kit has made it a no-op") {
		t.Errorf("%+v", v)
	}
}

func TestPassSaysWhatItCovered(t *testing.T) {
	spec := paxos.Spec
	spec.Messages = append(slices.Clone(spec.Messages), Ping{})
	f, covered, err := search(spec, 1, 100)
	if f != nil || err != nil {
		t.Fatal(f, err)
	}
	if text := covered.describe(spec); strings.Contains(text, " 0 ") || !strings.HasSuffix(text, "NEVER DELIVERED to another replica: Ping\n") {
		t.Errorf("it says:\n%s", text)
	}
}

func TestWritesEndOneAtATime(t *testing.T) {
	w := newWorld(setupOf(t, raftWith(""), uint64(slices.Index(sizes[:], 1))), nil)
	w.apply(event{id: 1, action: tick, at: 1, count: timeoutTicks})
	w.apply(event{id: 2, action: propose, at: 1, count: 2, isSlow: true})
	w.apply(event{id: 3, action: propose, at: 1, isSlow: true})
	w.apply(event{id: 4, action: sync, at: 1, isSlow: true})
	if w.acked != 2 || !w.replicas[0].needsSync() {
		t.Errorf("%d commands are acknowledged, want the first batch of 2", w.acked)
	}
}

// plantedBugs has the runs in which each bug of raftWith must be found, from each of several first seeds.
// The bug "a snapshot keeps conflicting entries" is never found: the leader's next entries replace them before they do harm.
var plantedBugs = map[string]int{
	"the vote is not stored":                          1000,
	"following a leader clears the vote":              1000,
	"a vote of an earlier term counts":                1000,
	"votes of an earlier election stay":               100,
	"a vote ignores the log":                          100,
	"a vote compares only the index":                  100,
	"a vote compares only the term":                   100,
	"a vote accepts a higher term or a longer log":    100,
	"a vote compares with the commit index":           100,
	"an empty log has last term 0 after a snapshot":   300,
	"figure 8: old entries are committed by counting": 1000,
	"match stays from an earlier leadership":          defaultRuns,
	"a reply of an earlier term counts":               10_000,
	"a reply acknowledges the leader's last entry":    100,
	"a follower acknowledges its last entry":          300,
	"a follower commits up to its last entry":         100,
	"a rejected append still commits":                 100,
	"every append truncates":                          100,
	"a conflict keeps the later entries":              300,
	"the previous term is not checked":                100,
	"an old leader's entries are accepted":            100,
	"a snapshot drops all later entries":              defaultRuns,
	"a read asks nobody":                              100,
	"a read does not wait for an entry of the term":   100,
	"a read counts replies to earlier heartbeats":     1000,
	"a lease of ticks confirms reads":                 100,
	"half is a quorum":                                100,
	"a single replica never counts its vote":          100,
	"a commit waits for all replicas":                 100,
}

func TestPlantedRaftBugs_long(t *testing.T) {
	if runs := runsUntilFailure(setupOf(t, raftWith(""), 1), 3*defaultRuns); runs != 0 {
		t.Fatalf("without a bug, seed %d fails", runs)
	}
	for bug, most := range plantedBugs {
		t.Run(bug, func(t *testing.T) {
			var needed []int
			for first := uint64(1); first < 500_000; first += 100_000 {
				needed = append(needed, runsUntilFailure(setupOf(t, raftWith(bug), first), most))
			}
			if slices.Contains(needed, 0) {
				t.Fatalf("found after %d runs, where 0 is not within %d", needed, most)
			}
			f, err := Search(raftWith(bug), uint64(needed[0]), 1)
			if err != nil || strings.Contains(f.Violation, "does not repeat") {
				t.Fatal(f, err)
			}
			t.Logf("found after %d runs; the first story has %d events", needed, len(f.Story))
		})
	}
}
