// Package planted has faults that make each check fail. Only tests import it.
package planted

import (
	"bytes"
	"context"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// Answers returns faults that the ledger and the clients must notice, in the group g1. Those of
// machines and engines begin at plan.BeforeStart.
func Answers() []world.Kind {
	return slices.Concat(faultyInputs(), faultyAnswers(), []world.Kind{
		proposing("engine repeats commands", func(e engine.Engine, _ engine.Host, p engine.Proposal) {
			e.Propose([]engine.Proposal{p, {Kind: p.Kind, Data: p.Data}})
		}),
		proposing("engine refuses, and commits", func(e engine.Engine, h engine.Host, p engine.Proposal) {
			h.Resolve([]engine.Outcome{{Ref: p.Ref, Err: engine.ErrConflict}})
			e.Propose([]engine.Proposal{p})
		}),
		proposing("engine rejects a spike, and commits", func(e engine.Engine, h engine.Host, p engine.Proposal) {
			if bytes.Contains(p.Data, []byte("spike")) {
				h.Resolve([]engine.Outcome{{Ref: p.Ref, Err: &engine.Error{Code: engine.CodeBusy, RetryAfter: time.Minute}}})
			}
			e.Propose([]engine.Proposal{p})
		}),
		wrappingVSR("early answers always count", func(e engine.Engine, _ engine.Host) engine.Engine {
			return hastyLeader{e, e.(engine.FollowerReader)}
		}),
		wrappingVSR("followers ask nobody", func(e engine.Engine, _ engine.Host) engine.Engine { return hastyFollower{e} }),
		{Kind: plan.Kind{Name: "kill n1"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) { w.Computers[0].Kill() }},
		unannounced("secret destruction", func(ctx context.Context, c *client.Client) { _ = c.DestroyGroup(ctx, "g1", "g1") }),
		unannounced("secret restore", func(ctx context.Context, c *client.Client) {
			var backup bytes.Buffer
			_, _ = c.Group("g1").SaveSnapshot(ctx, &backup)
			_, _ = c.Group("g1").RestoreSnapshot(ctx, &backup)
		}),
	})
}

func faultyInputs() []world.Kind {
	var started atomic.Int32
	return []world.Kind{
		applying("n2 has another state", func(m *faultyMachine, _ *fsm.Batch) {
			if m.node == "n2" {
				_ = m.Machine.Machine.Apply(context.Background(), fsm.Batch{Entries: []fsm.Entry{{Data: kv.Put("x", nil, 0)}}}, make([]fsm.Result, 1))
			}
		}, nil),
		applying("a restart forgets a command", func(_ *faultyMachine, b *fsm.Batch) {
			if b.Entries[0].Index == 1 && started.Add(1) > 1 {
				b.Entries = slices.Clone(b.Entries)
				b.Entries[0].Data = kv.Delete("x")
			}
		}, nil),
		applying("time runs backwards", func(_ *faultyMachine, b *fsm.Batch) { b.Entries[0].Time = -1 }, nil),
		applying("wrong sums", nil, func(b fsm.Batch, results []fsm.Result) {
			if value := slices.Clone(results[0].Value); kv.Op(b.Entries[0].Data[0]) == kv.OpAdd {
				value[len(value)-1] ^= 2
				results[0].Value = value
			}
		}),
		// A watch relies on events too. So watches hang, or their check might be the first to fail.
		faultyMachine{query: kv.OpWatch, answer: hang, after: func(b fsm.Batch, results []fsm.Result) {
			if b.Entries[0].Index%5 == 0 {
				results[0].Out = nil
			}
		}}.kind("events get lost"),
		applying("locks are never held", nil, func(b fsm.Batch, results []fsm.Result) {
			if results[0].Err == fsm.Later && b.Entries[0].Data[0] != '{' {
				_ = kv.New().Apply(context.Background(), fsm.Batch{Entries: b.Entries[:1]}, results[:1])
			}
		}),
		applying("a waiter is overtaken", nil, overtaking()),
		applying("answers get lost", nil, func(b fsm.Batch, results []fsm.Result) {
			if b.Entries[0].Data[0] == '{' {
				results[0].Out = nil
			}
		}),
		faultyMachine{notice: func(n *fsm.Notice, answered bool) {
			if answered {
				n.Kind = fsm.CallerEnded
			}
		}}.kind("a late give-up takes the job back"),
		faultyMachine{notice: func(n *fsm.Notice, _ bool) { n.Call = 0 }}.kind("takes are never given up"),
		applying("the tail has other commands", nil, func(b fsm.Batch, _ []fsm.Result) { b.Entries[0].Data = nil }),
	}
}

// overtaking grants a lock to the second request, and when that is released, to the first.
func overtaking() func(fsm.Batch, []fsm.Result) {
	var grants []fsm.Output
	return func(b fsm.Batch, results []fsm.Result) {
		for i, e := range b.Entries {
			switch kv.Op(e.Data[0]) {
			case kv.OpLock:
				_ = kv.New().Apply(context.Background(), fsm.Batch{Entries: b.Entries[i : i+1]}, results[i:i+1])
				if grants = append(grants, fsm.Answer(e.Index, results[i].Value, "")); len(grants) != 2 {
					results[i] = fsm.Result{Err: fsm.Later}
				}
			case kv.OpDeleteIf:
				results[i].Out = grants[:1]
			}
		}
	}
}

func faultyAnswers() []world.Kind {
	value := regexp.MustCompile(`v(\d+\.)`)
	fromEmpty := func(ctx context.Context, q fsm.Query, _ []byte) ([]byte, error) { return kv.New().Query(ctx, q) }
	return []world.Kind{
		answering("reads miss writes", kv.OpGet, fromEmpty),
		answering("reads hang", kv.OpGet, hang),
		answering("watches get other values", kv.OpWatch, func(_ context.Context, _ fsm.Query, right []byte) ([]byte, error) {
			return value.ReplaceAll(right, []byte("w$1")), nil
		}),
		answering("watches fail", kv.OpWatch, func(context.Context, fsm.Query, []byte) ([]byte, error) { return nil, fsm.ErrLost }),
	}
}

func hang(ctx context.Context, _ fsm.Query, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// faultyMachine lies between a replica and the ledger's machine.
type faultyMachine struct {
	*ledger.Machine
	node   string
	lax    bool // it hides its invariant
	hashed bool // it reports a hash as its version
	before func(*faultyMachine, *fsm.Batch)
	after  func(fsm.Batch, []fsm.Result)
	query  kv.Op
	answer func(ctx context.Context, q fsm.Query, right []byte) ([]byte, error)
	// notice may change the give-up of a take. The map says of each take that has waited whether it is answered.
	notice func(n *fsm.Notice, answered bool)
	takes  map[uint64]bool
}

func (m *faultyMachine) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	if m.lax {
		o.Invariant = nil
	}
	if m.hashed {
		o.Version += "f0c2a9e"
	}
	return o, err
}

func (m *faultyMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.before != nil && len(b.Entries) > 0 {
		m.before(m, &b)
	}
	b.Notices = slices.Clone(b.Notices)
	for i, n := range b.Notices {
		if answered, ok := m.takes[n.Call]; ok && m.notice != nil {
			m.notice(&b.Notices[i], answered)
		}
	}
	err := m.Machine.Apply(ctx, b, results)
	if m.after != nil && len(b.Entries) > 0 {
		m.after(b, results)
	}
	m.noteTakes(b, results)
	return err
}

func (m *faultyMachine) noteTakes(b fsm.Batch, results []fsm.Result) {
	for i, r := range results {
		if r.Err == fsm.Later && bytes.HasPrefix(b.Entries[i].Data, []byte("{")) {
			m.takes[b.Entries[i].Index] = false
		}
		for _, o := range r.Out {
			if _, ok := m.takes[o.Call]; ok {
				m.takes[o.Call] = true
			}
		}
	}
}

func (m *faultyMachine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	right, err := m.Machine.Query(ctx, q)
	if len(q.Data) > 0 && kv.Op(q.Data[0]) == m.query {
		return m.answer(ctx, q, right)
	}
	return right, err
}

func applying(name string, before func(*faultyMachine, *fsm.Batch), after func(fsm.Batch, []fsm.Result)) world.Kind {
	return faultyMachine{before: before, after: after}.kind(name)
}

func answering(name string, query kv.Op, answer func(context.Context, fsm.Query, []byte) ([]byte, error)) world.Kind {
	return faultyMachine{query: query, answer: answer}.kind(name)
}

// kind makes every machine like this one.
func (m faultyMachine) kind(name string) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		sound := w.Machines
		w.Machines = func(p *world.Process, group, machine string) (fsm.Factory, error) {
			factory, err := sound(p, group, machine)
			return func(ctx context.Context) (fsm.Machine, error) {
				inner, err := factory(ctx)
				faulty := m
				faulty.Machine, faulty.node, faulty.takes = inner.(*ledger.Machine), p.Computer.Name, map[uint64]bool{}
				return &faulty, err
			}, err
		}
	}}
}

// faultyProposer is an engine that treats each command in its own way.
type faultyProposer struct {
	engine.Engine
	host    engine.Host
	propose func(engine.Engine, engine.Host, engine.Proposal)
}

func (e faultyProposer) Propose(batch []engine.Proposal) {
	for _, p := range batch {
		if p.Kind == engine.KindCommand {
			e.propose(e.Engine, e.host, p)
		} else {
			e.Engine.Propose([]engine.Proposal{p})
		}
	}
}

func proposing(name string, propose func(engine.Engine, engine.Host, engine.Proposal)) world.Kind {
	return wrappingVSR(name, func(e engine.Engine, h engine.Host) engine.Engine { return faultyProposer{e, h, propose} })
}

// hastyLeader has a quorum confirm each read, but then names a position that every machine has applied. So a
// replica returns what its plugin has answered early, however far behind that was.
type hastyLeader struct {
	engine.Engine
	engine.FollowerReader
}

func (e hastyLeader) ReadIndexAsync(done func(engine.Position, error)) {
	e.Engine.(engine.AsyncReader).ReadIndexAsync(func(_ engine.Position, err error) { done(0, err) })
}

// hastyFollower takes what it knows to be committed for the read index.
type hastyFollower struct{ engine.Engine }

func (e hastyFollower) ReadIndexAtFollower(done func(engine.Position, error)) {
	done(e.Status().Commit, nil)
}

// wrappingVSR changes the engine vsr.
func wrappingVSR(name string, wrap func(engine.Engine, engine.Host) engine.Engine) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		driver := w.Drivers["vsr"]
		sound := driver.New
		driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := sound(ctx, c)
			if err != nil {
				return nil, err
			}
			return wrap(e, c.Host), nil
		}
		w.Drivers["vsr"] = driver
	}}
}

// unannounced is an administrator who tells the ledger nothing.
func unannounced(name string, do func(context.Context, *client.Client)) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(ctx context.Context, w *world.World, _ *rand.Rand) {
		c := w.NewClient("stranger", client.Config{}, w.Computers...)
		defer c.Close()
		do(ctx, c)
	}}
}
