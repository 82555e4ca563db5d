package clients

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// KeysKind is the step that gives each group a retrier for the whole run.
const KeysKind = "retry by key"

// The checks of idempotency keys, and their counters.
const (
	KeyOnce     = "a key is executed once"
	RepeatEqual = "a repeat gets the first result"

	countRepeated  = "a repeat by key is recognised"
	countInherited = "a key is known in another history"
	countFreed     = "a key is used after over_quota"
	countExpired   = "an expired key is used again"
)

// An order is an idempotency key with the two writes that are sent under it. The second is a caller's mistake.
type order struct {
	key     string
	writes  [2]*write
	history ledger.ID // of its last result; the judge's mutex guards it
}

// retrier is a service that crashes at any moment, and keeps nothing but its orders. So each attempt has its own
// connection and no session.
type retrier struct {
	*user
	orders []*order
}

func (u *retrier) run() {
	for isOpen := false; u.pause(); {
		if !isOpen {
			o := &order{writes: [2]*write{u.drawWrite(), u.drawWrite()}}
			o.key, o.writes[0].order, o.writes[1].order = fmt.Sprint("order-", o.writes[0].serial), o, o
			u.orders = append(u.orders, o)
		}
		var proxy sync.WaitGroup
		if u.r.IntN(2) == 0 { // often beside the first attempt
			o := u.orders[len(u.orders)-plan.OneOf(u.r, 1, plan.Between(u.r, 1, len(u.orders)))]
			repeat := u.attempt(o.writes[plan.OneOf(u.r, 0, 0, 0, 1)], 3*time.Second)
			proxy.Go(func() { repeat() })
		}
		isOpen = !u.attempt(u.orders[len(u.orders)-1].writes[0], plan.Spread(u.r, time.Millisecond, 6*time.Second))()
		proxy.Wait()
	}
}

// repeatSome repeats orders of all ages after the disasters. A restore or a recovery may have undone them.
func (u *retrier) repeatSome() {
	for age := 1; age <= len(u.orders); age *= 2 {
		u.attempt(u.orders[len(u.orders)-age].writes[0], time.Second)()
	}
}

// attempt returns a process that sends a write to any node, and crashes after a time. It reports whether the key is used.
func (u *retrier) attempt(w *write, life time.Duration) func() bool {
	running := slices.DeleteFunc(slices.Clone(u.w.Computers), func(c *world.Computer) bool { return c.Process() == nil })
	if len(running) == 0 {
		running = u.w.Computers
	}
	to := plan.OneOf(u.r, running...)
	return func() bool {
		ctx, cancel := context.WithTimeout(u.life, life)
		defer cancel()
		c := u.judge.beginWrite(ctx, u.user, w)
		req := &pb.ProposeRequest{Group: c.group, Data: w.command(), IdempotencyKey: w.order.key}
		res, err := world.Send(ctx, u.host, u.w.AdminToken(), to, req, pb.DiarchyClient.Propose)
		if err != nil {
			u.judge.attemptFailed(c, w, err)
			return world.ErrorOf(err).GetCode() == pb.CodeKeyReused
		}
		u.judge.attempted(c, w, res)
		return !fsm.IsOverQuota(res.Error)
	}
}

// attempted judges the result of a write with a key.
func (j *judge) attempted(c *call, w *write, res *pb.ProposeResponse) {
	token := client.Token{History: ledger.ID(res.Token.History), Number: res.Token.Number}
	if !res.Duplicate {
		j.written(c, w, client.Result{Token: token, Value: res.Value}, nil)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	before := w.order.history
	w.order.history = token.History
	if !res.Duplicate {
		return
	}
	j.ended(c, "a repeat of %s", text(token))
	j.w.Count(countRepeated)
	if before != (ledger.ID{}) && before != token.History {
		j.w.Count(countInherited)
	}
	switch e := j.l.At(token.History, token.Number); {
	case e == nil || e.Number != token.Number || !bytes.Equal(e.Command, w.command()):
		j.fail(c, RepeatEqual, "is said to repeat %s, but no machine has executed it there", text(token))
	case !bytes.Equal(res.Value, e.Result().Value) || res.Error != e.Result().Err:
		j.fail(c, RepeatEqual, "got %q %q, but %s had %q %q", res.Value, res.Error, e, e.Result().Value, e.Result().Err)
	case !usesKey(e):
		j.fail(c, RepeatEqual, "is said to repeat %s, which was over the quota", e)
	default:
		j.l.Acknowledge(token.History, e.Number)
	}
}

// attemptFailed judges the error of a write with a key. It says nothing about other attempts.
func (j *judge) attemptFailed(c *call, w *write, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	said := world.ErrorOf(err)
	j.ended(c, "%s: %v", said.GetCode(), err)
	if said != nil && said.Happened == pb.Happened_HAPPENED_NO {
		w.attempts--
	}
	if slices.Contains(counted, said.GetCode()) {
		j.w.Count(countError + said.GetCode())
	}
	switch said.GetCode() {
	case pb.CodeResultGone: // the results are far within their budget
		j.fail(c, RepeatEqual, "got: %v", err)
	case pb.CodeKeyReused:
		isNamed := func(e *ledger.Entry) bool {
			return e.Number == said.Index && usesKey(e) && !bytes.Equal(e.Command, w.command())
		}
		if !slices.ContainsFunc(j.executionsOf(w.order), isNamed) {
			j.fail(c, checkError, "got %s, but no other command has used its key as number %d", said.Code, said.Index)
		}
	}
}

func usesKey(e *ledger.Entry) bool { return !fsm.IsOverQuota(e.Result().Err) }

func (j *judge) executionsOf(o *order) []*ledger.Entry {
	return slices.Concat(j.l.Executions(o.writes[0].command()), j.l.Executions(o.writes[1].command()))
}

// keyExecutions checks where the key of a write was executed. The caller holds mu.
func (j *judge) keyExecutions(w *write) {
	all := j.executionsOf(w.order)
	for _, e := range j.l.Executions(w.command()) {
		if w.attempts == 0 {
			j.fail(w.call, checkDenied, "was executed as %s, but each attempt was told that it did not happen", e)
		}
		for _, first := range all {
			switch {
			case !e.Follows(first):
			case usesKey(first) && !j.mayHaveExpired(w.call.group, first, e):
				j.fail(w.call, KeyOnce, "was executed as %s, %v after %s had used the key %s", e, time.Duration(e.Time-first.Time), first, w.order.key)
			case usesKey(first):
				j.w.Count(countExpired)
			case usesKey(e):
				j.w.Count(countFreed)
			}
		}
	}
}

// mayHaveExpired reports whether a key's retention may have passed between two entries.
func (j *judge) mayHaveExpired(group string, first, second *ledger.Entry) bool {
	retention := service.Limits{}.KeyRetention()
	if j.l.Expected(group, ledger.ShortenKeys) {
		retention = ledger.ShortRetention
	}
	if time.Duration(second.Time-first.Time) >= retention {
		return true
	}
	// A restore takes back the time that a wrong clock has given the group, but not the keys that have expired by it.
	return j.l.Expected(group, ledger.Restore) && slices.ContainsFunc(j.w.Computers, func(c *world.Computer) bool { return c.Clock.WasDisturbed() })
}
