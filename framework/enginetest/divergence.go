package enginetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/planted"
)

// faults maps the name of a case to a fault of package planted. The last replica's
// machine has that fault.
var faults = map[string]string{"MachineReadsTheClock": "clock", "MachineIteratesAMap": "maporder", "MachineDrawsLots": "random"}

// caseDivergence: one replica's machine computes wrong results. This replica must be
// detected and quarantined under load, whether it leads or not, while the other replicas
// serve. When the quarantined replica has been rebuilt with a correct machine, it must work again.
func caseDivergence(c *cluster) {
	bad := c.nodes[len(c.nodes)-1]
	stop := c.load(4)
	c.until("the faulty replica is quarantined", func() bool {
		for _, n := range c.nodes {
			if !differs(n, bad.id) {
				return false
			}
		}
		return bad.g.Status().Machine.State == "quarantined"
	})
	if c.s.Driver.Features.NoTransfer && bad.g.EngineStatus().Role == engine.RoleLeader {
		bad.isolate() // it cannot hand over, so the operator forces an election
		c.leader(bad)
		bad.heal()
	}
	c.write(put(1))
	if _, err := bad.g.Query(context.Background(), service.ReadQuery{Data: getQuery("x"), Consistency: service.Stale}); !errors.Is(err, engine.ErrMachineDown) {
		c.t.Errorf(mark.Unsafe+"a quarantined replica answers a read: %v", err)
	}
	bad.ledger.setSecondMachine(planted.Sound)
	c.until("the faulty replica is rebuilt", func() bool { return c.rebuild(c.leader(bad), bad) == nil })
	c.sleep(5 * time.Second)
	if stop() == 0 {
		c.t.Error("no operation was answered")
	}
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		for _, o := range c.nodes {
			if differs(o, n.id) {
				c.t.Errorf("%s still reports that %s differs after the rebuild", o.id, n.id)
			}
		}
	}
}

// differs reports whether replica n knows that another replica is quarantined.
func differs(n *node, id engine.NodeID) bool {
	d := n.g.Status().Digests
	if d == nil {
		return false
	}
	for _, s := range d.Standings {
		if s.Node == id {
			return s.Differs != 0
		}
	}
	return false
}

func (c *cluster) rebuild(leader, n *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	return leader.g.Rebuild(ctx, n.id, func(ctx context.Context) error {
		return n.g.TakeState(ctx, func(ctx context.Context, w io.Writer) error {
			_, err := leader.g.GiveState(ctx, w)
			return err
		})
	})
}

func (l *ledger) setSecondMachine(name string) {
	l.mu.Lock()
	l.secondMachine = name
	l.mu.Unlock()
}

// doubleMachine is the key-value machine together with a second machine, from package
// planted. For each entry of the log, the second machine executes a generated command
// instead of the client's command. The second machine's answers are part of the state.
// Clients use only the key-value machine, so that their history can be checked.
type doubleMachine struct {
	*machine
	other   fsm.Machine
	answers uint64
}

// Open implements fsm.Machine.
func (m *doubleMachine) Open(ctx context.Context) (fsm.Opened, error) {
	if _, err := m.other.Open(ctx); err != nil {
		return fsm.Opened{}, err
	}
	return m.machine.Open(ctx)
}

// Apply implements fsm.Machine.
func (m *doubleMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.machine.Apply(ctx, b, results); err != nil {
		return err
	}
	for _, e := range b.Entries {
		var answer [1]fsm.Result
		e.Data = planted.Command(rand.New(rand.NewPCG(e.Index, 1)))
		if err := m.other.Apply(ctx, fsm.Batch{Entries: []fsm.Entry{e}, Time: e.Time}, answer[:]); err != nil {
			return err
		}
		h := sha256.Sum256(fmt.Appendf(nil, "%d %s %s", m.answers, answer[0].Value, answer[0].Err))
		m.answers = binary.LittleEndian.Uint64(h[:])
	}
	return nil
}

// Digest implements fsm.Machine.
func (m *doubleMachine) Digest(ctx context.Context) ([]byte, error) {
	one, err := m.machine.Digest(ctx)
	two, err2 := m.other.Digest(ctx)
	return binary.LittleEndian.AppendUint64(append(one, two...), m.answers), errors.Join(err, err2)
}

// Snapshot implements fsm.Machine.
func (m *doubleMachine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	one, err := m.machine.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	two, err := m.other.Snapshot(ctx)
	return &bothStates{one, two, m.answers}, err
}

type bothStates struct {
	one, two fsm.Snapshot
	answers  uint64
}

// WriteTo implements fsm.Snapshot. It writes the second machine's state first, with its
// length.
func (s *bothStates) WriteTo(w io.Writer) (int64, error) {
	var two bytes.Buffer
	if _, err := s.two.WriteTo(&two); err != nil {
		return 0, err
	}
	head := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, s.answers), uint64(two.Len()))
	n, err := w.Write(append(head, two.Bytes()...))
	if err != nil {
		return int64(n), err
	}
	m, err := s.one.WriteTo(w)
	return int64(n) + m, err
}

// Release implements fsm.Snapshot.
func (s *bothStates) Release() {
	s.one.Release()
	s.two.Release()
}

// Restore implements fsm.Machine.
func (m *doubleMachine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	var head [16]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	m.answers = binary.LittleEndian.Uint64(head[:])
	if err := m.other.Restore(ctx, info, io.LimitReader(r, int64(binary.LittleEndian.Uint64(head[8:])))); err != nil {
		return err
	}
	return m.machine.Restore(ctx, info, r)
}
