package bench

import (
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/internal/bench/limit"
	"github.com/diarchy/diarchy/vsrengine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/diarchy/diarchy/vsrengine/wire"
)

// BenchmarkBare shows the highest rate that any driver of the VSR core can reach with one client in
// memory.
func BenchmarkBare(b *testing.B) {
	Table{
		Title: "The VSR core without a driver", Clients: []int{1}, Reference: Limit("memory", replicas, false),
		Rows: []Named{{Name: "bare core", Start: startBare}, EngineRow("vsrengine", vsrengine.Driver(), "memory")},
	}.Run(b)
}

// bareGroup is three VSR cores in memory mode that exchange frames over TCP, with nothing else around
// them. Whichever goroutine has an input passes it to the core and carries out the output. There are no
// queues, ticks, limits or status. So it survives no fault, and it serves only one client.
type bareGroup struct {
	replicas [replicas]*bareReplica
	primary  *bareReplica
}

type bareReplica struct {
	mu       sync.Mutex
	core     *vsr.Replica
	peers    [replicas + 1]net.Conn // by id
	enc      wire.Encoder
	frame    net.Buffers
	machine  map[uint64][]byte
	answered chan struct{} // nil on backups
}

func startBare(b *testing.B) Target {
	g := &bareGroup{}
	var members []vsr.Member
	for i := range replicas {
		members = append(members, vsr.Member{ID: vsr.ID(i + 1), Role: vsr.Voter})
	}
	for i, m := range members {
		c := vsr.DefaultConfig()
		c.ID, c.Memory = m.ID, true
		core, err := vsr.New(c, vsr.State{Record: &vsr.Record{Members: vsr.NewMembership(members...), Virgin: true}, Incarnation: vsr.Nonce{Hi: uint64(m.ID)}})
		if err != nil {
			b.Fatal(err)
		}
		g.replicas[i] = &bareReplica{core: core, machine: map[uint64][]byte{}}
	}
	g.primary = g.replicas[0]
	g.primary.answered = make(chan struct{}, 1)
	for i, backup := range g.replicas[1:] {
		g.primary.peers[i+2], backup.peers[1] = connectedPair(b)
	}
	for _, r := range g.replicas {
		if err := r.carryOut(); err != nil {
			b.Fatal(err)
		}
	}
	for _, r := range g.replicas {
		for _, c := range r.peers {
			if c != nil {
				go r.read(c)
			}
		}
	}
	return g
}

// connectedPair returns both ends of a TCP connection. They are closed when the benchmark ends.
func connectedPair(b *testing.B) (dialed, accepted net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	if dialed, err = net.Dial("tcp", l.Addr().String()); err == nil {
		accepted, err = l.Accept()
	}
	if err != nil {
		b.Fatal(err)
	}
	endWith(b, func() error { return errors.Join(dialed.Close(), accepted.Close()) })
	return dialed, accepted
}

// Apply implements Target.
func (g *bareGroup) Apply(data []byte) error {
	r := g.primary
	r.mu.Lock()
	_, err := r.core.Propose(vsr.Batch{Kind: vsr.KindUser, Count: 1, Body: data})
	if err == nil {
		err = r.carryOut()
	}
	r.mu.Unlock()
	if err == nil {
		<-r.answered
	}
	return err
}

// Rest implements Rester. It lets the cores drop their logs.
func (g *bareGroup) Rest() (err error) {
	for _, r := range g.replicas {
		r.mu.Lock()
		if s, ok := r.core.SnapshotAt(r.core.Where().Applied); ok {
			r.core.Snapshotted(s)
		}
		err = errors.Join(err, r.carryOut())
		r.mu.Unlock()
	}
	return err
}

// read passes messages to the core until the connection is closed.
func (r *bareReplica) read(c net.Conn) {
	frames := wire.NewReader(c, wire.Limits{Control: 1 << 20, Bodies: 1 << 20})
	for {
		items, err := frames.Next(func([16]byte) (uint64, bool) { return 0, true })
		r.mu.Lock()
		for i := range items {
			r.core.Step(items[i].Message)
		}
		err = errors.Join(err, r.carryOut())
		r.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// carryOut handles the core's output. The caller holds mu.
func (r *bareReplica) carryOut() error {
	for {
		out := r.core.Take()
		if err := errors.Join(r.send(out.Send), r.send(out.Promise)); err != nil {
			return err
		}
		for i := range out.Apply {
			data := out.Apply[i].Body
			r.machine[limit.Key(data)] = data
			if r.answered != nil {
				r.answered <- struct{}{}
			}
		}
		if len(out.Persist) == 0 {
			return nil
		}
		r.core.Persisted(out.Persist[len(out.Persist)-1].Ticket)
	}
}

func (r *bareReplica) send(messages []vsr.Message) error {
	for i := range messages {
		r.enc.Reset()
		if err := r.enc.Add([16]byte{}, &messages[i]); err != nil {
			return err
		}
		r.frame = r.enc.Frame(r.frame[:0])
		if _, err := r.peers[messages[i].To].Write(r.frame[0]); err != nil { // small frames have one buffer
			return err
		}
	}
	return nil
}
