// Package failovervote lets the nodes of a site agree on the replicas from which they recover the system group.
//
// That is the one decision of a take-over that no group can make, because none has a quorum. All others are then made
// in the recovered catalogue. Two operators may see different nodes answer, and a replica that has been recovered waits
// for exactly the survivors that it was told. So two lists would leave the catalogue stuck, or give the site two.
//
// The agreement is single-decree Paxos. Each node of the site is an [Acceptor], and [Agree] is the proposer. The package
// recovers nothing, and does not choose the survivors: package plan does.
package failovervote

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Matter is what is being decided: the end of one incarnation of the system group, among some nodes.
type Matter struct {
	Incarnation uint32          `json:"incarnation"`
	Nodes       []engine.NodeID `json:"nodes"`
}

// Equal reports whether two matters are the same.
func (m Matter) Equal(o Matter) bool {
	return m.Incarnation == o.Incarnation && slices.Equal(m.Nodes, o.Nodes)
}

// A Ballot orders attempts. Its ID is random, because one node may serve two operators.
type Ballot struct {
	Round uint64      `json:"round"`
	ID    engine.UUID `json:"id"`
}

func (b Ballot) compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Round, o.Round), slices.Compare(b.ID[:], o.ID[:]))
}

// A Step is the kind of a Request.
type Step string

// The steps. An Acceptor answers Promise and Accept. The node has the other two.
const (
	Check   Step = "check" // does a voter of the other side answer?
	Promise Step = "promise"
	Accept  Step = "accept"
	Recover Step = "recover" // the survivors are decided
)

// A Request goes from the node that has the operator's command to each node of its side.
type Request struct {
	Step      Step            `json:"step"`
	Matter    Matter          `json:"matter"`
	Ballot    Ballot          `json:"ballot,omitzero"`
	Survivors []engine.NodeID `json:"survivors,omitempty"`
}

// A Record is what an acceptor must not forget. It is also its answer.
type Record struct {
	Matter    Matter          `json:"matter"`
	Promised  Ballot          `json:"promised"`
	Accepted  Ballot          `json:"accepted,omitzero"`
	Survivors []engine.NodeID `json:"survivors,omitempty"`
}

// Store keeps a node's record durably. It reads as zero before the first write.
type Store interface {
	ReadTakeOver() (Record, error)
	WriteTakeOver(Record) error
}

// An Acceptor is one node's vote. It is safe for concurrent use.
type Acceptor struct {
	Store Store
	mu    sync.Mutex
}

// Answer takes a Promise or an Accept. The caller has checked that the matter is the present one by its own catalogue, so
// the record of any other is over. The request has succeeded if the result has its ballot.
func (a *Acceptor) Answer(q Request) (Record, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, err := a.Store.ReadTakeOver()
	if err != nil {
		return Record{}, err
	}
	if !r.Matter.Equal(q.Matter) {
		r = Record{Matter: q.Matter}
	}
	if q.Ballot.compare(r.Promised) < 0 {
		return r, nil
	}
	if r.Promised = q.Ballot; q.Step == Accept {
		r.Accepted, r.Survivors = q.Ballot, q.Survivors
	}
	return r, a.Store.WriteTakeOver(r)
}

// Ask sends a request to all nodes of its matter, and returns the answers that it gets.
type Ask func(context.Context, Request) []Record

// Agree makes one attempt to decide a matter. It returns the survivors that are decided, which are the proposed ones only
// if no earlier attempt can have succeeded. Without success it returns nil, and the ballot for the next attempt. With
// nothing to propose, it only finishes an earlier attempt.
func Agree(ctx context.Context, ask Ask, m Matter, b Ballot, proposed []engine.NodeID) (decided []engine.NodeID, next Ballot) {
	next = Ballot{Round: b.Round + 1, ID: b.ID}
	majority := func(q Request) (granted []Record) {
		for _, r := range ask(ctx, q) {
			if next.Round = max(next.Round, r.Promised.Round+1); r.Promised == b {
				granted = append(granted, r)
			}
		}
		if 2*len(granted) <= len(m.Nodes) {
			return nil
		}
		return granted
	}
	promises := majority(Request{Step: Promise, Matter: m, Ballot: b})
	if promises == nil {
		return nil, next
	}
	if latest := slices.MaxFunc(promises, func(x, y Record) int { return x.Accepted.compare(y.Accepted) }); latest.Survivors != nil {
		proposed = latest.Survivors
	}
	if len(proposed) == 0 || majority(Request{Step: Accept, Matter: m, Ballot: b, Survivors: proposed}) == nil {
		return nil, next
	}
	return proposed, next
}
