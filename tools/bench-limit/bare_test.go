package benchlimit

import (
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/callers"
	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// bareGroup is three VSR cores in memory mode that exchange frames over TCP, with nothing else around
// them. Whichever goroutine has an input passes it to the core and carries out the output. There are no
// ticks, limits or status, and no message is queued. So it survives no fault, but it shows the highest
// rate that an engine around this core can reach.
type bareGroup struct {
	replicas [replicas]*bareReplica
	primary  *bareReplica
}

type bareReplica struct {
	mu      sync.Mutex
	core    *vsr.Replica
	peers   [replicas + 1]bareConn // by id
	enc     vsrwire.Encoder
	frame   net.Buffers
	unsent  net.Buffers
	machine map[uint64][]byte

	// These fields are used only on the primary.
	flying   []bareCall // the batch in flight
	answered int        // callers that have been answered since the last proposal
	queueMu  sync.Mutex
	queue    []bareCall
	busy     bool // a batch is in flight, or a goroutine is about to propose one
}

type bareCall struct {
	data []byte
	done chan struct{}
}

var bareAnswers = sync.Pool{New: func() any { return make(chan struct{}, 1) }}

func startBare(b *testing.B) bench.Target {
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

// bareConn is a connection of package streamnet. It has the short path to the socket that vsrengine uses.
type bareConn interface {
	net.Conn
	TryWriteBuffers(*net.Buffers) (bool, error)
}

// connectedPair returns both ends of a TCP connection. They are closed when the benchmark ends.
func connectedPair(b *testing.B) (dialed, accepted bareConn) {
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	members, streams := bench.Connect(b, 2)
	l, err := streams[1].Listen(engine.PlaneVSR, engine.GroupIdentity{})
	must(err)
	out, err := streams[0].Dial(b.Context(), members[1].ID, engine.PlaneVSR, engine.GroupIdentity{})
	must(err)
	in, err := l.Accept()
	must(err)
	return out.(bareConn), in.(bareConn)
}

// Apply implements bench.Target.
func (g *bareGroup) Apply(data []byte) error {
	r, done := g.primary, bareAnswers.Get().(chan struct{})
	r.queueMu.Lock()
	r.queue = append(r.queue, bareCall{data, done})
	idle := !r.busy
	r.busy = true
	r.queueMu.Unlock()
	if idle {
		if err := r.proposeQueue(); err != nil {
			return err
		}
	}
	<-done
	bareAnswers.Put(done)
	return nil
}

func (r *bareReplica) waiting() int {
	r.queueMu.Lock()
	defer r.queueMu.Unlock()
	return len(r.queue)
}

// proposeQueue proposes all waiting commands as one batch. No batch may be in flight.
func (r *bareReplica) proposeQueue() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queueMu.Lock()
	r.flying, r.queue = r.queue, r.flying[:0]
	r.busy = len(r.flying) > 0
	r.queueMu.Unlock()
	if len(r.flying) == 0 {
		return nil
	}
	size := 0
	for _, c := range r.flying {
		size += 4 + len(c.data)
	}
	body := make([]byte, 0, size)
	for _, c := range r.flying {
		body = append(binary.LittleEndian.AppendUint32(body, uint32(len(c.data))), c.data...)
	}
	if _, err := r.core.Propose(vsr.Batch{Kind: vsr.KindUser, Count: uint32(len(r.flying)), Body: body}); err != nil {
		return err
	}
	return r.carryOut()
}

// Rest implements bench.Rester. It lets the cores drop their logs.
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
func (r *bareReplica) read(c bareConn) {
	frames := vsrwire.NewReader(c, vsrwire.Limits{Control: 1 << 20, Bodies: 1 << 20})
	for {
		items, err := frames.Next(func([16]byte) (uint64, bool) { return 0, true })
		if err != nil {
			return
		}
		if err := r.step(items); err != nil {
			_ = c.Close()
		}
	}
}

// step passes messages to the core. If they commit a batch, the primary proposes the next one.
func (r *bareReplica) step(items []vsrwire.Item) error {
	r.mu.Lock()
	for i := range items {
		r.core.Step(items[i].Message)
	}
	err := r.carryOut()
	answered := r.answered
	r.answered = 0
	r.mu.Unlock()
	if err != nil || answered == 0 {
		return err
	}
	if answered > 1 {
		callers.Await(answered, r.waiting)
	}
	return r.proposeQueue()
}

// carryOut handles the core's output. The caller holds mu.
func (r *bareReplica) carryOut() error {
	for {
		out := r.core.Take()
		if err := errors.Join(r.send(out.Send), r.send(out.Promise)); err != nil {
			return err
		}
		for i := range out.Apply {
			r.execute(out.Apply[i].Body)
		}
		if len(out.Persist) == 0 {
			return nil
		}
		r.core.Persisted(out.Persist[len(out.Persist)-1].Ticket)
	}
}

// execute executes a batch. The primary then answers the callers.
func (r *bareReplica) execute(body []byte) {
	for len(body) > 0 {
		end := 4 + binary.LittleEndian.Uint32(body)
		r.machine[limit.Key(body[4:end])] = body[4:end]
		body = body[end:]
	}
	for _, c := range r.flying {
		c.done <- struct{}{}
	}
	r.answered = len(r.flying)
	clear(r.flying)
}

func (r *bareReplica) send(messages []vsr.Message) error {
	for i := range messages {
		r.enc.Reset()
		if err := r.enc.Add([16]byte{}, &messages[i]); err != nil {
			return err
		}
		r.frame = r.enc.Frame(r.frame[:0])
		r.unsent = r.frame // writing consumes the slice
		c := r.peers[messages[i].To]
		_, err := c.TryWriteBuffers(&r.unsent)
		if err == nil && len(r.unsent) > 0 {
			_, err = r.unsent.WriteTo(c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
