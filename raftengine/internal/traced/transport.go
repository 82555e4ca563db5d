package traced

import (
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// Transport has the methods of raft.NetworkTransport that the engine uses.
type Transport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Wrap returns a transport that reports its messages. It must be closed.
func (t *Tracer) Wrap(inner Transport) Transport {
	if t == nil {
		return inner
	}
	w := &transport{Transport: inner, t: t, requests: make(chan raft.RPC), closed: make(chan struct{})}
	w.running.Go(w.consume)
	return w
}

type transport struct {
	Transport
	t        *Tracer
	requests chan raft.RPC
	closed   chan struct{}
	running  sync.WaitGroup
}

// Close must be called once.
func (w *transport) Close() error {
	close(w.closed)
	w.running.Wait()
	return w.Transport.Close()
}

func (w *transport) Consumer() <-chan raft.RPC { return w.requests }

// consume passes requests on. Each gets a goroutine that waits for its response. There is at most one for each
// connection, because raft's transport reads the next request only after it has responded.
func (w *transport) consume() {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-w.Transport.Consumer():
		case <-w.closed:
			return
		}
		from, response := sender(rpc), make(chan raft.RPCResponse, 1)
		w.t.Received(from, rpc.Command)
		w.running.Go(func() {
			select {
			case r := <-response:
				w.t.respond(from, rpc, r, 0)
			case <-w.closed:
			}
		})
		select {
		case w.requests <- raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: response}:
		case <-w.closed:
			return
		}
	}
}

func sender(rpc raft.RPC) raft.ServerID {
	if h, ok := rpc.Command.(raft.WithRPCHeader); ok {
		return raft.ServerID(h.GetRPCHeader().ID)
	}
	return ""
}

// respond reports a response and sends it. rpc.RespChan has room for it.
func (t *Tracer) respond(to raft.ServerID, rpc raft.RPC, r raft.RPCResponse, bytes int) {
	if r.Error == nil {
		t.Sent(to, responseTo(rpc.Command, r.Response), bytes)
	}
	rpc.RespChan <- r
}

func (w *transport) SetHeartbeatHandler(answer func(raft.RPC)) {
	w.Transport.SetHeartbeatHandler(w.t.WrapHandler(answer, 0))
}

// WrapHandler reports the heartbeats that a handler gets, and its responses, which have the given size (see Sent).
// The handler must have responded when it returns.
func (t *Tracer) WrapHandler(answer func(raft.RPC), bytes int) func(raft.RPC) {
	if t == nil {
		return answer
	}
	return func(rpc raft.RPC) {
		from, response := sender(rpc), make(chan raft.RPCResponse, 1)
		t.Received(from, rpc.Command)
		answer(raft.RPC{Command: rpc.Command, RespChan: response})
		t.respond(from, rpc, <-response, bytes)
	}
}

// call reports a request, runs it, and reports its response.
func (w *transport) call(to raft.ServerID, req, resp any, run func() error) error {
	w.t.Sent(to, req, 0)
	err := run()
	if err == nil {
		w.t.Received(to, responseTo(req, resp))
	}
	return err
}

func (w *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return w.call(id, req, resp, func() error { return w.Transport.AppendEntries(id, to, req, resp) })
}

func (w *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return w.call(id, req, resp, func() error { return w.Transport.RequestVote(id, to, req, resp) })
}

func (w *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return w.call(id, req, resp, func() error { return w.Transport.RequestPreVote(id, to, req, resp) })
}

func (w *transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return w.call(id, req, resp, func() error { return w.Transport.TimeoutNow(id, to, req, resp) })
}

func (w *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return w.call(id, req, resp, func() error { return w.Transport.InstallSnapshot(id, to, req, resp, data) })
}

func (w *transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := w.Transport.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	p := &pipeline{AppendPipeline: inner, t: w.t, to: id, responses: make(chan raft.AppendFuture), closed: make(chan struct{})}
	go p.consume()
	return p, nil
}

type pipeline struct {
	raft.AppendPipeline
	t         *Tracer
	to        raft.ServerID
	responses chan raft.AppendFuture
	closed    chan struct{}
}

func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.t.Sent(p.to, req, 0)
	return p.AppendPipeline.AppendEntries(req, resp)
}

func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close must be called once.
func (p *pipeline) Close() error {
	close(p.closed)
	return p.AppendPipeline.Close()
}

func (p *pipeline) consume() {
	for {
		var f raft.AppendFuture
		select {
		case f = <-p.AppendPipeline.Consumer():
		case <-p.closed:
			return
		}
		if f.Error() == nil {
			p.t.Received(p.to, responseTo(f.Request(), f.Response()))
		}
		select {
		case p.responses <- f:
		case <-p.closed:
			return
		}
	}
}
