package node

import (
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// asked returns the member that an Output asks to campaign, or None.
func asked(out Output) protocol.ID {
	for _, p := range out.Packets {
		if p.Name == "KitHandover" {
			return p.To
		}
	}
	return protocol.None
}

func (p *puppet) hear(from protocol.ID) protocol.ID {
	p.n.Step(Message{From: from, Body: ping{}})
	return asked(p.take())
}

func TestHandoverWaitsForTheSuccessorAndTheClients(t *testing.T) {
	p := start(t, Stored{})
	p.lead(1)
	e := p.propose(1)
	p.do(func() { p.env.Put(1, e) })
	p.sync()
	p.match = map[protocol.ID]uint64{3: 1}
	p.n.BeginHandover(2)
	if p.hear(3) != protocol.None || !p.n.TakesProposals() {
		t.Error("the transfer acts before its successor has answered")
	}
	p.match[2] = 1
	if p.hear(2) != protocol.None || p.n.TakesProposals() {
		t.Error("the successor is asked while a proposal waits, or more are taken")
	}
	p.match[2] = 0
	if asked(p.do(func() { p.env.Commit(1) })) != protocol.None {
		t.Error("the successor is asked while it is behind")
	}
	p.match[2] = 1
	first, second := p.hear(2), p.hear(2)
	p.n.Tick()
	if third := asked(p.take()); first != 2 || second != protocol.None || third != 2 {
		t.Errorf("asked %d, %d and %d: want the successor, once for each tick", first, second, third)
	}
	if !p.n.EndHandover() || !p.n.TakesProposals() {
		t.Error("proposals are not taken after the transfer is given up")
	}
}

func TestHandoverAsksOneMemberAndEndsWithTheTerm(t *testing.T) {
	p := start(t, Stored{})
	p.lead(1)
	p.n.BeginHandover(protocol.None)
	first := p.hear(3)
	p.hear(2)
	p.n.Tick()
	if again := asked(p.take()); first != 3 || again != 3 {
		t.Errorf("asked %d and %d, want the first that has answered", first, again)
	}
	p.lead(2)
	if !p.n.TakesProposals() {
		t.Error("the transfer holds the proposals of a later term")
	}
}

func TestLateHandoverIsIgnored(t *testing.T) {
	p := start(t, Stored{})
	p.do(func() { p.env.SetState(protocol.State{Term: 2}) })
	for term, want := range []int{0, 0, 1, 1} {
		p.n.Step(Message{From: 2, Body: KitHandover{Term: uint64(term)}})
		if p.campaigns != want || len(p.got) > 0 {
			t.Errorf("%d campaigns after a request of term %d, want %d; messages %v", p.campaigns, term, want, p.got)
		}
	}
}

func TestHandoverAsksASilentSuccessorThatHasTheLog(t *testing.T) {
	p := start(t, Stored{})
	p.lead(1)
	p.n.BeginHandover(2)
	for tick := 1; tick <= silentTicks; tick++ {
		p.n.Tick()
		if to := asked(p.take()); (to == 2) != (tick == silentTicks) || !p.n.TakesProposals() {
			t.Errorf("at tick %d it has asked %d, or holds proposals for a member that may be dead", tick, to)
		}
	}
}
