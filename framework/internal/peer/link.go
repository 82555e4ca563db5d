package peer

import (
	"context"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"google.golang.org/grpc"
)

// link carries requests Q and their answers A to one node, in messages Out and In of a gRPC stream. It
// opens a stream when it has something to send. If the stream breaks, the requests that were sent on it
// fail, and the queued ones go on the next. It closes a stream that is idle, which would keep its connection open.
type link[Q, A, Out, In any] struct {
	ps     *Pool
	node   engine.NodeID
	open   func(context.Context, ...grpc.CallOption) (grpc.BidiStreamingClient[Out, In], error)
	pack   func() *Out           // takes the requests for one message from mux; nil if there are none
	unpack func(*In)             // passes the answers of a message to mux.Receive
	lost   func(why error) error // the error of a request that was sent on a stream that broke

	mux    *pipeline.Mux[Q, A]
	stream *linkStream[Out, In] // nil if there is none; belongs to the goroutine that sends
}

// linkStream is one stream of a link. At its end, err gets the reason, and then "ended" is closed.
type linkStream[Out, In any] struct {
	grpc.BidiStreamingClient[Out, In]
	err   error
	ended chan struct{}

	close   context.CancelFunc
	idle    atomic.Bool // nothing was sent since the last look of watchIdle
	expired atomic.Bool // that was so at two looks; the sender resets it
}

var errClosing = engine.ErrStopped.Because("this node is shutting down")

// start starts the goroutine that sends. It ends when the pool closes.
func (l *link[Q, A, Out, In]) start(cfg pipeline.Config[Q]) {
	cfg.Send = l.send
	l.mux = pipeline.New[Q, A](cfg)
	l.ps.wg.Go(func() {
		l.mux.Run(l.ps.ctx.Done())
		if l.stream != nil {
			l.drop()
		}
		l.mux.Close(pipeline.Errors{Sent: l.lost(errClosing), Unsent: errClosing})
	})
}

func (l *link[Q, A, Out, In]) send() {
	if l.stream != nil && (l.stream.hasEnded() || l.closeIfIdle()) {
		l.drop()
	}
	if l.stream == nil {
		if _, queued := l.mux.Len(); queued == 0 || l.ps.ctx.Err() != nil {
			return
		}
		if err := l.connect(); err != nil {
			l.mux.Fail(pipeline.Errors{Sent: l.lost(err), Unsent: CallError(l.ps.name(l.node), err, false, false)}, nil)
			return
		}
	}
	if m := l.pack(); m != nil {
		if l.stream.idle.Store(false); l.stream.Send(m) != nil {
			l.drop()
		}
	}
}

// closeIfIdle fails no request: one that comes meanwhile is only queued, because the caller is the one that sends.
func (l *link[Q, A, Out, In]) closeIfIdle() bool {
	if !l.stream.expired.Swap(false) {
		return false
	}
	open, _ := l.mux.Len()
	if open == 0 {
		l.stream.close()
	}
	return open == 0
}

func (l *link[Q, A, Out, In]) watchIdle(ctx context.Context, s *linkStream[Out, In]) {
	for notify.Sleep(ctx, idleAfter) {
		if s.idle.Swap(true) {
			s.expired.Store(true)
			l.mux.Wake()
		}
	}
}

func (l *link[Q, A, Out, In]) connect() error {
	ctx, cancel := context.WithCancel(l.ps.ctx)
	stream, err := l.open(ctx)
	if err != nil {
		cancel()
		return err
	}
	l.stream = &linkStream[Out, In]{BidiStreamingClient: stream, ended: make(chan struct{}), close: cancel}
	go l.watchIdle(ctx, l.stream)
	go l.receive(l.stream)
	return nil
}

func (l *link[Q, A, Out, In]) receive(s *linkStream[Out, In]) {
	for {
		m, err := s.Recv()
		if err != nil {
			s.err = err
			s.close()
			close(s.ended)
			l.mux.Wake()
			return
		}
		l.unpack(m)
		l.mux.Deliver()
	}
}

// drop waits for the end of a stream that has failed or whose pool closes, and fails the requests that
// were sent on it.
func (l *link[Q, A, Out, In]) drop() {
	<-l.stream.ended
	l.mux.Fail(pipeline.Errors{Sent: l.lost(l.stream.err)}, func(_ *Q, sent bool) bool { return sent })
	l.stream = nil
}

func (s *linkStream[Out, In]) hasEnded() bool {
	select {
	case <-s.ended:
		return true
	default:
		return false
	}
}

// messageSize is the size of a message that is being filled.
type messageSize struct{ requests, bytes int }

// add counts a request of so many bytes, and reports whether it still fits.
func (s *messageSize) add(bytes int) bool {
	fits := s.requests < LaneBatchOps && (s.bytes == 0 || s.bytes+bytes <= LaneBatchBytes)
	s.requests++
	s.bytes += bytes
	return fits
}
