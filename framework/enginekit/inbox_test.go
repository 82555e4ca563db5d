package enginekit_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
)

// host records the outcomes.
type host struct {
	engine.Host
	outcomes []engine.Outcome
}

func (h *host) Resolve(out []engine.Outcome) { h.outcomes = append(h.outcomes, out...) }

// told returns the refs of the proposals whose outcome has this code; "" means committed.
func (h *host) told(code engine.Code) (refs []uint64) {
	for _, o := range h.outcomes {
		if is := (&engine.Error{Code: code}); code == "" && o.Err == nil || errors.Is(o.Err, is) {
			refs = append(refs, o.Ref)
		}
	}
	return refs
}

func newInbox(count, bytes int) (*enginekit.Inbox, *host, *int) {
	h, wakes := &host{}, new(int)
	return enginekit.NewInbox(&engine.Config{Host: h, QueueMax: count, QueueBytesMax: bytes}, 8, func() { *wakes++ }), h, wakes
}

// commands returns proposals of the given lengths, with refs from 1.
func commands(lengths ...int) (out []engine.Proposal) {
	for i, n := range lengths {
		out = append(out, engine.Proposal{Kind: engine.KindCommand, Ref: uint64(i + 1), Data: make([]byte, n)})
	}
	return out
}

func refs(items []engine.Proposal) (out []uint64) {
	for _, p := range items {
		out = append(out, p.Ref)
	}
	return out
}

func TestInboxAcceptsProposalsOnlyOnALeader(t *testing.T) {
	in, h, wakes := newInbox(10, 100)
	in.Propose(commands(1))
	if got := h.told(engine.CodeNotLeader); len(got) != 1 || *wakes != 0 {
		t.Fatalf("before it leads: refused %v, woken %d times", got, *wakes)
	}
	in.Open()
	in.Propose(commands(1, 2, 3))
	if got := refs(in.Take(nil, func(w []engine.Proposal) int { return len(w) - 1 })); !slices.Equal(got, []uint64{1, 2}) || *wakes != 1 {
		t.Errorf("took %v, woken %d times", got, *wakes)
	}
	h.outcomes = nil
	in.Refuse(engine.ErrStopped)
	if got := h.told(engine.CodeStopped); !slices.Equal(got, []uint64{3}) {
		t.Errorf("refused %v: expected the proposal that was not taken", got)
	}
	if got := in.Take(nil, nil); len(got) != 0 {
		t.Errorf("took %v after all was refused", got)
	}
}

func TestInboxRefusesInvalidProposals(t *testing.T) {
	in, h, _ := newInbox(10, 100)
	in.Open()
	in.Propose([]engine.Proposal{{Kind: engine.KindCommand, Ref: 1, Data: make([]byte, 9)}, {Kind: 7, Ref: 2}, {Kind: engine.KindControl, Ref: 3}})
	if !slices.Equal(h.told(engine.CodeTooLarge), []uint64{1}) || !slices.Equal(h.told(engine.CodeInvalid), []uint64{2}) {
		t.Errorf("outcomes: %v", h.outcomes)
	}
	if got := refs(in.Take(nil, nil)); !slices.Equal(got, []uint64{3}) {
		t.Errorf("took %v", got)
	}
}

func TestInboxLimitsIncludeProposalsInFlight(t *testing.T) {
	for name, bounds := range map[string][2]int{"count": {2, 1000}, "bytes": {1000, 11}} {
		t.Run(name, func(t *testing.T) {
			in, h, _ := newInbox(bounds[0], bounds[1])
			in.Open()
			in.Propose(commands(5, 5, 5, 0))
			if got := h.told(engine.CodeBusy); !slices.Equal(got, []uint64{3, 4}) {
				t.Fatalf("refused %v as busy: expected the proposal over the limit and all later ones", got)
			}
			taken := in.Take(nil, nil)
			in.Propose(commands(5))
			if got := h.told(engine.CodeBusy); len(got) != 3 {
				t.Error("a taken proposal stopped counting before it had an outcome")
			}
			h.outcomes = nil
			in.Settle([]engine.Outcome{{Ref: 1, Position: 1}}, 5)
			in.Reject(taken[1:], engine.ErrNotLeader)
			in.Propose(commands(5, 5))
			if len(h.told("")) != 1 || len(h.told(engine.CodeNotLeader)) != 1 || len(h.told(engine.CodeBusy)) != 0 {
				t.Errorf("outcomes: %v", h.outcomes)
			}
		})
	}
}

func TestInboxReusesMemoryWithoutMixingProposals(t *testing.T) {
	in, _, _ := newInbox(100, 1000)
	in.Open()
	var spare []engine.Proposal
	next := uint64(1)
	for range 10 {
		in.Propose(commands(1, 1, 1))
		for _, n := range []int{1, 2} {
			spare = in.Take(spare, func([]engine.Proposal) int { return n })
			for _, p := range spare {
				if p.Ref != next {
					t.Fatalf("took %d: expected %d", p.Ref, next)
				}
				next = next%3 + 1
			}
			clear(spare)
		}
	}
}

func TestMutedInboxReportsNoOutcomes(t *testing.T) {
	in, h, _ := newInbox(10, 100)
	in.Open()
	in.Propose(commands(1))
	in.Mute()
	in.Refuse(engine.ErrStopped)
	if len(h.outcomes) != 0 || !in.IsMuted() {
		t.Errorf("reported %v", h.outcomes)
	}
}

func TestReadersShareARound(t *testing.T) {
	wakes := make(chan struct{}, 10)
	q := enginekit.NewReads(func() { wakes <- struct{}{} })
	if _, err := q.ReadIndex(t.Context()); !errors.Is(err, engine.ErrNotLeader) {
		t.Fatalf("before it leads: %v", err)
	}
	q.Open()
	type answer struct {
		at  engine.Position
		err error
	}
	answers := make(chan answer)
	read := func(ctx context.Context) {
		at, err := q.ReadIndex(ctx)
		answers <- answer{at, err}
	}
	go read(t.Context())
	<-wakes
	first := q.Take()
	go read(t.Context())
	<-wakes
	first.Finish(7, nil)
	if a := <-answers; a != (answer{7, nil}) {
		t.Errorf("the first reader got %v", a)
	}
	q.Refuse(engine.ErrStopped)
	if a := <-answers; !errors.Is(a.err, engine.ErrStopped) {
		t.Errorf("a reader that came after Take got %v", a)
	}
	q.Open()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := q.ReadIndex(ended); !errors.Is(err, engine.ErrNoQuorum) {
		t.Errorf("a reader with an expired context got %v", err)
	}
	if q.Take() == nil || q.Take() != nil {
		t.Error("the same round was taken twice")
	}
}

// Propose copies a proposal field by field. If the type gets another field, this no longer compiles.
var _ = struct {
	Kind engine.Kind
	Data []byte
	Ref  uint64
}(engine.Proposal{})
