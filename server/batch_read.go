package server

import (
	"slices"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// read passes the queries of a pb.Run to the framework. A query that fails a check is
// not passed on: its outcome is the error.
func (r *run) read(m *pb.Run) {
	b := r.b
	b.s.metrics.calls.WithLabelValues("query").Add(float64(len(m.Reads)))
	limited, refusal := r.check(reader)
	queries := make([]service.ReadQuery, 0, len(m.Reads))
	index := make([]int, 0, len(m.Reads))
	for i, q := range m.Reads {
		i += len(m.Proposals)
		query, err := readFromPB(q.Data, q.Consistency, q.After, m.NoForward)
		if err == nil {
			err = refusal
		}
		if err == nil {
			err = b.s.checkQuerySize(r.group, q.Data)
		}
		if err == nil && limited {
			err = b.s.checkLimited(r.ctx, b.who, reader, r.group, q.Data)
		}
		if err == nil {
			query.Data, err = b.who.boundQuery(r.ctx, b.s, r.group, query.Data)
		}
		if err == nil {
			err = b.who.rate.take()
		}
		if err != nil {
			r.finish(i, outcome{err: err})
			continue
		}
		query.Traceparent = q.Traceparent
		queries, index = append(queries, query), append(index, i)
	}
	r.ask(queries, index, false)
}

// ask starts the reads with the given indexes, as there is room for their answers. With the argument
// "sure", each gets room for any answer.
func (r *run) ask(queries []service.ReadQuery, index []int, sure bool) {
	for len(index) > 0 {
		most := len(index)
		if !sure {
			most = r.probe(readCall, most)
		}
		n, each := r.startPart(readCall, index, most, sure)
		if n == 0 {
			return
		}
		asked, started := queries[:n:n], index[:n]
		for i := range asked {
			asked[i].AnswerBytes, asked[i].Client = each, r.b.tab.client
		}
		r.b.s.svc.QueryAsync(r.ctx, r.group, asked, func(i int, a service.Answer, err error) {
			if !sure && r.b.s.needsMoreRoom(r.group, each, err) {
				r.b.askAgain(repeat{r, started[i], asked[i]})
			} else {
				r.finish(started[i], outcome{err: err, value: a.Value, token: a.Token, time: a.Time, age: a.Age})
			}
		})
		queries, index = queries[n:], index[n:]
	}
}

// abandon ends calls for which the client no longer waits, so that they keep no others waiting. The calls of a run
// share its context, so that ends only when no other call needs it.
func (b *batches) abandon(ids []uint64) {
	slices.Sort(ids)
	var unwanted []*run
	b.mu.Lock()
	for r := range b.runs {
		for i := range r.calls {
			c := &r.calls[i]
			if _, found := slices.BinarySearch(ids, c.id); found && !c.answered && !c.isAbandoned {
				c.isAbandoned = true
				r.abandoned++
			}
		}
		if r.isUnwanted() {
			unwanted = append(unwanted, r)
		}
	}
	b.mu.Unlock()
	for _, r := range unwanted {
		r.cancel()
	}
}

// isUnwanted reports whether the client waits for no call of the run. The caller holds b.mu.
func (r *run) isUnwanted() bool { return r.left == r.abandoned }

// repeat is a read whose answer was longer than its room.
type repeat struct {
	run   *run
	index int
	query service.ReadQuery
}

// askAgain has a read made again. It does not block.
func (b *batches) askAgain(r repeat) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.leavePart(&r.run.calls[r.index])
	if b.again = append(b.again, r); len(b.again) == 1 {
		go b.repeatReads()
	}
}

// repeatReads runs until b.again is empty. A read stays in that list until it has started.
func (b *batches) repeatReads() {
	defer notify.Poke(b.room)
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.again) > 0 {
		r := b.again[0].run
		var queries []service.ReadQuery
		var index []int
		for i := 0; i < len(b.again) && b.again[i].run == r; i++ {
			queries, index = append(queries, b.again[i].query), append(index, b.again[i].index)
		}
		b.mu.Unlock()
		r.ask(queries, index, true)
		b.mu.Lock()
		clear(b.again[:len(index)])
		b.again = b.again[len(index):]
	}
	b.again = nil
}
