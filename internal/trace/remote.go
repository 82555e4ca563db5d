package trace

import (
	"context"
	"encoding/gob"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

const (
	// sendEvery is how long events gather in their process. A killed process loses them.
	sendEvery = 2 * time.Millisecond
	// waitingMax bounds them. Further events are dropped, and the Recorder learns of it.
	waitingMax = 1 << 15
	// ArriveWithin is how long after an event a Recorder in another process can be expected to have it.
	ArriveWithin = 100 * time.Millisecond
)

// Listen accepts the events of other processes on a loopback port, until the returned function is called. They
// pass its address to Dial.
func (r *Recorder) Listen() (addr string, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, fmt.Errorf("listen for traces: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			running.Go(func() { r.receive(ctx, conn) })
		}
	})
	return l.Addr().String(), func() {
		cancel()
		_ = l.Close()
		running.Wait()
	}, nil
}

func (r *Recorder) receive(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for in := gob.NewDecoder(conn); ; {
		var events []Event
		if in.Decode(&events) != nil {
			return
		}
		for _, e := range events {
			if e.Role <= engine.RoleStopped { // Role.String knows no other
				r.Add(e)
			}
		}
	}
}

// Sender sends events to a Recorder in another process.
type Sender struct {
	conn net.Conn
	wake chan struct{} // buffers one signal

	mu      sync.Mutex
	waiting []Event
}

// Dial connects to Recorder.Listen. The Sender works until the connection ends.
func Dial(addr string) (*Sender, error) {
	conn, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return nil, fmt.Errorf("connect to the recorder of traces: %w", err)
	}
	s := &Sender{conn: conn, wake: make(chan struct{}, 1)}
	go s.send()
	return s, nil
}

// Add queues an event. It does not block.
func (s *Sender) Add(e Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch n := len(s.waiting); n {
	case waitingMax:
		s.waiting[n-1] = Event{At: e.At, Source: Source{Node: e.Node}, TraceEvent: engine.TraceEvent{Kind: gap}}
	case 0:
		s.wake <- struct{}{} // the method "send" has taken the last signal before it emptied the queue
		fallthrough
	default:
		s.waiting = append(s.waiting, e)
	}
}

func (s *Sender) send() {
	defer s.conn.Close()
	out := gob.NewEncoder(s.conn)
	var events []Event
	for range s.wake {
		time.Sleep(sendEvery)
		s.mu.Lock()
		events, s.waiting = s.waiting, events[:0]
		s.mu.Unlock()
		if out.Encode(events) != nil {
			return
		}
	}
}
