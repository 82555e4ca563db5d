package client

import (
	"context"
	"errors"
	"io"
	"sync"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// watchCredit is how many bytes of answers wait for a watch whose caller does not read, besides the last.
const watchCredit = 256 << 10

// watchCalls has a node's call of WatchKeys, which all watches there share. It lasts while there are some.
type watchCalls struct {
	mu  sync.Mutex // also for the inboxes
	cur *watchCall
}

type watchCall struct {
	// ctx ends with the call. If the node has ended it, the cause is an *Error.
	ctx      context.Context
	end      context.CancelCauseFunc
	requests chan *pb.WatchKeysRequest
	inboxes  map[uint64]*watchInbox
	lastID   uint64
}

// A watchInbox has the answers for one watch.
type watchInbox struct {
	calls   *watchCalls
	call    *watchCall
	id      uint64
	answers []*pb.WatchAnswer
	arrived chan struct{} // capacity 1
	taken   int           // bytes for which no new credit was sent yet
}

// join returns the inbox for a new watch, which must leave.
func (w *watchCalls) join(n *node) *watchInbox {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cur == nil || w.cur.ctx.Err() != nil {
		c := &watchCall{requests: make(chan *pb.WatchKeysRequest), inboxes: map[uint64]*watchInbox{}}
		c.ctx, c.end = context.WithCancelCause(n.c.ctx)
		w.cur = c
		go func() { c.end(w.run(c, n)) }()
	}
	w.cur.lastID++
	in := &watchInbox{calls: w, call: w.cur, id: w.cur.lastID, arrived: make(chan struct{}, 1)}
	w.cur.inboxes[in.id] = in
	return in
}

// run makes the call, and returns why it has ended.
func (w *watchCalls) run(c *watchCall, n *node) *Error {
	asked := n.c.incarnation()
	s, err := n.rpc.WatchKeys(c.ctx)
	if err != nil {
		return fromConnect(err)
	}
	defer func() { _ = s.CloseResponse() }()
	go c.sendAll(s)
	for {
		m, err := s.Receive()
		if errors.Is(err, io.EOF) {
			return lost(errors.New("the node ended the stream"))
		} else if err != nil {
			return fromConnect(err)
		}
		if !n.c.noteIncarnation(asked, m.Incarnation) {
			c.end(lost(errFailover)) // or closing the response would wait for the node
			return lost(errFailover)
		}
		w.mu.Lock()
		for _, a := range m.Answers {
			if in := c.inboxes[a.Id]; in != nil {
				in.answers = append(in.answers, a)
				notify.Poke(in.arrived)
			}
		}
		w.mu.Unlock()
	}
}

func (c *watchCall) sendAll(s *connect.BidiStreamForClientSimple[pb.WatchKeysRequest, pb.WatchKeysResponse]) {
	defer func() { _ = s.CloseRequest() }()
	for {
		select {
		case m := <-c.requests:
			if s.Send(m) != nil {
				return // Receive tells why
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// send sends a request about the watch, unless ctx or the call ends first.
func (in *watchInbox) send(ctx context.Context, m *pb.WatchKeysRequest) {
	m.Id = in.id
	select {
	case in.call.requests <- m:
	case <-in.call.ctx.Done():
	case <-ctx.Done():
	}
}

// next waits for the next answer.
func (in *watchInbox) next(ctx context.Context) (*pb.WatchAnswer, *Error) {
	if in.taken >= watchCredit/4 {
		in.send(ctx, &pb.WatchKeysRequest{Credit: uint32(in.taken)})
		in.taken = 0
	}
	for ctx.Err() == nil {
		switch a := in.take(); {
		case a.GetError() != nil:
			return nil, errorFrom(a.Error)
		case a != nil:
			in.taken += len(a.Answer)
			return a, nil
		case in.call.ctx.Err() != nil:
			return nil, fromConnect(context.Cause(in.call.ctx))
		}
		select {
		case <-in.arrived:
		case <-in.call.ctx.Done():
		case <-ctx.Done():
		}
	}
	return nil, lost(ctx.Err())
}

func (in *watchInbox) take() (a *pb.WatchAnswer) {
	in.calls.mu.Lock()
	defer in.calls.mu.Unlock()
	if len(in.answers) > 0 {
		a, in.answers[0], in.answers = in.answers[0], nil, in.answers[1:]
	}
	return a
}

// leave ends the watch, and the call if it was the last one.
func (in *watchInbox) leave() {
	in.calls.mu.Lock()
	defer in.calls.mu.Unlock()
	if delete(in.call.inboxes, in.id); len(in.call.inboxes) == 0 {
		in.call.end(nil)
		return
	}
	go in.send(in.call.ctx, &pb.WatchKeysRequest{End: true})
}
