package operator

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

const (
	// TicketKind is the step that SellTickets looks for. It does nothing among the faults.
	TicketKind = "keys on a durable machine"
	// KeyHasOneTicket is the check that such a machine executes each key once, and that every repeat gets its result.
	KeyHasOneTicket = "a durable machine's key has one result"

	ticketsCompared = "the keys of a durable machine are compared"
	ticketRefused   = "a durable machine's key is over the quota"
)

// SellTickets takes the plan's steps of that kind, in a cluster that has come back. Buyers crash and retry by key
// in a group of its own, whose nodes and machines crash too, and whose quota, limits and version change.
func (o *Operator) SellTickets() {
	o.onDurableGroup(TicketKind, world.TicketGroup, world.TicketMachine, func(g *durableGroup) {
		// No key may expire, whatever the clocks have done. This fails below the feature level of keys.
		if g.try(setLimits(g.name, &pb.Limits{KeySeconds: 366 * 86_400})) {
			(&sale{durableGroup: g}).play()
		}
	})
}

// sale is one such step.
type sale struct {
	*durableGroup

	mu      sync.Mutex
	tickets []uint64 // by key; 0 until a buyer has heard of it
}

func (t *sale) play() {
	ctx, stop := context.WithCancel(context.Background())
	var buyers sync.WaitGroup
	for range 3 {
		r := rand.New(rand.NewPCG(t.r.Uint64(), 0))
		buyers.Go(func() {
			for world.Sleep(ctx, plan.Between(r, 0, 200*time.Millisecond)) {
				t.buy(r, t.drawKey(r), plan.Spread(r, 5*time.Millisecond, 3*time.Second))
			}
		})
	}
	end := t.w.Steps.Begin()
	for range 10 {
		time.Sleep(plan.Spread(t.r, 200*time.Millisecond, 3*time.Second))
		plan.OneOf(t.r, t.crash, t.crash, t.loseMachine, t.limitTickets, t.raiseLimit, t.upgrade)()
	}
	end()
	stop()
	buyers.Wait()
	t.compare()
}

// drawKey mostly returns the newest key, so that the buyers' requests meet.
func (t *sale) drawKey(r *rand.Rand) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.tickets); n == 0 || t.tickets[n-1] != 0 && r.IntN(2) == 0 {
		t.tickets = append(t.tickets, 0)
	}
	return len(t.tickets) - plan.OneOf(r, 1, plan.Spread(r, 1, len(t.tickets)))
}

// buy is the life of a buyer's process, which may have a session. It reports whether that has got the key's ticket.
func (t *sale) buy(r *rand.Rand, key int, life time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), life)
	defer cancel()
	to, req := plan.OneOf(r, t.computers...), &pb.ProposeRequest{Group: world.TicketGroup, Data: []byte("buy"), IdempotencyKey: fmt.Sprint(key)}
	if r.IntN(4) == 0 {
		req.Session, req.Seq = fmt.Appendf(nil, "%016x", r.Uint64()), 1
		open := &pb.OpenSessionRequest{Group: req.Group, Session: req.Session}
		_, _ = world.Send(ctx, "buyer", t.w.AdminToken(), to, open, pb.DiarchyClient.OpenSession) // or else the command is refused
	}
	res, err := world.Send(ctx, "buyer", t.w.AdminToken(), to, req, pb.DiarchyClient.Propose)
	switch code := world.ErrorOf(err).GetCode(); {
	case code == pb.CodeResultGone, code == pb.CodeKeyReused:
		t.w.Fail(KeyHasOneTicket, "the key %d has got: %v", key, err)
	case err != nil:
	case fsm.IsOverQuota(res.Error):
		t.w.Count(ticketRefused)
	case len(res.Value) != 8:
		t.w.Fail(KeyHasOneTicket, "the key %d has got %v", key, res)
	default:
		t.note(key, binary.LittleEndian.Uint64(res.Value))
		return true
	}
	return false
}

func (t *sale) note(key int, ticket uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for other, had := range t.tickets {
		if had != 0 && (other == key) != (had == ticket) {
			t.w.Fail(KeyHasOneTicket, "the key %d has got ticket %d, after the key %d had got ticket %d", key, ticket, other, had)
		}
	}
	t.tickets[key] = ticket
}

// limitTickets sets a quota that is soon reached, or removes it.
func (t *sale) limitTickets() {
	t.mu.Lock()
	soon := len(t.tickets) + 3
	t.mu.Unlock()
	t.try(setQuota(world.TicketGroup, int64(plan.OneOf(t.r, 0, soon, soon))))
}

func (t *sale) raiseLimit() {
	t.try(setLimits(world.TicketGroup, &pb.Limits{ResultBytes: t.higherResultLimit()}))
}

// compare repeats every key. Then each replica must have issued one ticket for each.
func (t *sale) compare() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitingTime)
	defer cancel()
	for key := range t.tickets {
		for !t.buy(t.r, key, 5*time.Second) {
			if !world.Sleep(ctx, time.Second) {
				t.w.Fail("it comes back", "group %s has no ticket for the key %d", world.TicketGroup, key)
				return
			}
			t.try(setQuota(world.TicketGroup, 0))
		}
	}
	for _, c := range t.computers {
		issued := 0
		for issued < len(t.tickets) && world.Sleep(ctx, 200*time.Millisecond) {
			issued = t.issuedOn(ctx, c)
		}
		if issued > len(t.tickets) {
			t.w.Fail(KeyHasOneTicket, "%s has issued %d tickets for %d keys", c.Name, issued, len(t.tickets))
		} else if issued < len(t.tickets) {
			t.w.Fail("it comes back", "the replica of group %s on %s has not caught up", world.TicketGroup, c.Name)
		}
	}
	t.w.Count(ticketsCompared)
}

// issuedOn returns 0 without an answer.
func (t *sale) issuedOn(ctx context.Context, c *world.Computer) int {
	there := t.clientOf(c)
	defer there.Close()
	var s heirloom.State
	if a, err := there.Group(world.TicketGroup).Query(ctx, nil, client.ReadOptions{Consistency: client.Stale}); err == nil {
		_ = json.Unmarshal(a.Value, &s) // the machine has written it
	}
	return int(s.Last)
}
