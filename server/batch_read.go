package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

// read passes the queries of a pb.Run to the framework in one call. A query that fails a check is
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
			err = b.s.checkSize(q.Data)
		}
		if err == nil {
			err = refusal
		}
		if err == nil && limited {
			err = b.s.checkKeys(r.ctx, b.who, r.group, q.Data)
		}
		if err == nil {
			err = b.who.rate.take()
		}
		if err != nil {
			r.finish(i, outcome{err: err})
			continue
		}
		queries, index = append(queries, query), append(index, i)
	}
	if len(queries) == 0 {
		return
	}
	b.s.reads.QueryAsync(r.ctx, r.group, queries, func(i int, a service.Answer, err error) {
		r.finish(index[i], outcome{err: err, value: a.Value, token: a.Token, time: a.Time, age: a.Age})
	})
}

// asyncReader returns the service itself if it can run many queries at once. Otherwise it returns
// a wrapper that runs each query in a goroutine of its own.
func asyncReader(s service.Service) service.AsyncReader {
	if r, ok := s.(service.AsyncReader); ok {
		return r
	}
	return singleReads{s}
}

// singleReads runs each query in a goroutine of its own.
type singleReads struct{ s service.Service }

func (r singleReads) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	for i := range queries {
		go func() {
			a, err := r.s.Query(ctx, group, queries[i])
			done(i, a, err)
		}()
	}
}
