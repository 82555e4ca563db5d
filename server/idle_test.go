package server

import (
	"net"
	"runtime"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// After long messages and many answers, an idle stream keeps little memory: a node may have thousands
// of them.
func TestIdleStreamsKeepLittleMemory_extended(t *testing.T) {
	const streams, keptMax = 40, 250_000 // both ends of the stream are in this process
	s, err := New(Config{Service: servertest.New(t, 1).Node(0)})
	if err != nil {
		t.Fatal(err)
	}
	call := func(p *frames.Pipe, r *pb.Run) {
		t.Helper()
		r.Group = servertest.GroupName
		if err := p.Send(&pb.StreamRequest{Runs: []*pb.Run{r}}); err != nil {
			t.Fatal(err)
		}
		for left := len(r.Proposals) + len(r.Reads); left > 0; {
			answer := &pb.StreamResponse{}
			if err := p.Receive(answer, answer); err != nil {
				t.Fatal(err)
			}
			for _, r := range answer.Runs {
				left -= len(r.Outcomes)
			}
		}
	}
	ended := make(chan error, streams)
	open := func() (*frames.Pipe, net.Conn) {
		here, there := net.Pipe()
		go func() {
			ended <- s.serveBatches(s.newTab(nil, "").in(t.Context()), sender{caller: everybody, most: admin}, newFramesPipe(s, here))
		}()
		return frames.New(there, 1<<30), there
	}
	first, conn := open()
	call(first, &pb.Run{Proposals: []*pb.Proposal{{Data: kv.Put("k", make([]byte, 1_000_000), 0)}}})
	conns := []net.Conn{conn}
	before := heap()
	for range streams - 1 {
		p, conn := open()
		conns = append(conns, conn)
		call(p, &pb.Run{Reads: []*pb.Read{{Data: kv.GetQuery("k")}}})
		call(p, &pb.Run{Reads: []*pb.Read{{Data: make([]byte, 1_000_000)}}}) // refused, but long
		many := make([]*pb.Read, 5000)
		for i := range many {
			many[i] = &pb.Read{Id: uint64(i), Data: kv.GetQuery("absent")}
		}
		call(p, &pb.Run{Reads: many})
	}
	var kept int64
	eventually.True(t, "idle streams have given their memory back", func() bool {
		kept = (heap() - before) / (streams - 1)
		return kept < keptMax
	})
	t.Logf("a stream keeps %d bytes", kept)
	for _, conn := range conns {
		conn.Close()
	}
	for range conns {
		<-ended
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// heap returns the size of all objects that are in use.
func heap() int64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its objects for two collections
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
