package failovervote

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// flakyStore fails some writes, before or after they have taken effect.
type flakyStore struct {
	record Record
	random *rand.Rand
}

func (s *flakyStore) ReadTakeOver() (Record, error) { return s.record, nil }

func (s *flakyStore) WriteTakeOver(r Record) error {
	if s.random.IntN(10) > 0 {
		s.record = r
		if s.random.IntN(10) > 0 {
			return nil
		}
	}
	return errors.New("the disk has failed")
}

// TestAllOperatorsGetOneDecision loses requests and answers, and lets other attempts run between any two of them.
func TestAllOperatorsGetOneDecision(t *testing.T) {
	matter := Matter{Nodes: []engine.NodeID{"a", "b", "c", "d"}}
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		var acceptors []*Acceptor
		for range matter.Nodes {
			acceptors = append(acceptors, &Acceptor{Store: &flakyStore{random: random}})
		}
		var first []engine.NodeID
		ballots, busy := make([]Ballot, len(matter.Nodes)), make([]bool, len(matter.Nodes))
		var attempt func()
		ask := func(_ context.Context, q Request) (answers []Record) {
			for _, a := range acceptors {
				if random.IntN(12) == 0 {
					attempt()
				}
				if random.IntN(8) == 0 {
					continue
				}
				if r, err := a.Answer(q); err == nil && random.IntN(8) > 0 {
					answers = append(answers, r)
				}
			}
			return answers
		}
		attempt = func() {
			i := random.IntN(len(ballots))
			if busy[i] {
				return
			}
			busy[i], ballots[i].ID = true, engine.UUID{byte(i + 1)}
			decided, next := Agree(t.Context(), ask, matter, ballots[i], matter.Nodes[i:])
			if busy[i], ballots[i] = false, next; first == nil {
				first = decided
			}
			if decided != nil && !slices.Equal(decided, first) {
				t.Fatalf("seed %d: both %v and %v are decided", seed, first, decided)
			}
		}
		for n := 0; n < 30 || first == nil; n++ {
			if attempt(); n > 10_000 {
				t.Fatalf("seed %d: nothing is decided", seed)
			}
		}
	}
}

func TestAnEarlierTakeOverBindsNobody(t *testing.T) {
	earlier := Record{Matter: Matter{Incarnation: 1}, Promised: Ballot{Round: 9}, Accepted: Ballot{Round: 9}, Survivors: []engine.NodeID{"a"}}
	a := &Acceptor{Store: &flakyStore{earlier, rand.New(rand.NewPCG(1, 1))}}
	r, _ := a.Answer(Request{Step: Promise, Matter: Matter{Incarnation: 2}, Ballot: Ballot{Round: 1}})
	if r.Promised.Round != 1 || r.Survivors != nil {
		t.Fatalf("the answer is %+v", r)
	}
}
