package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

// sized answers a command with as many bytes as the command says.
type sized struct {
	fsm.Base
	durable bool
	zeros   []byte
	made    atomic.Int64 // bytes of all results
	longest atomic.Int64 // commands of the longest call
}

func (m *sized) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "sized", Capabilities: fsm.Capabilities{Durable: m.durable}}, nil
}

func (m *sized) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		results[i].Value = m.zeros[:binary.LittleEndian.Uint64(e.Data)]
		m.made.Add(int64(len(results[i].Value)))
	}
	m.longest.Store(max(m.longest.Load(), int64(len(b.Entries))))
	return nil
}

type briefSized struct{ *sized }

func (briefSized) MayAnswerMuch(command []byte) bool {
	return binary.LittleEndian.Uint64(command) > 1000
}

func rigWith(t *testing.T, m fsm.Machine) *rig {
	return newRig(t, func(r *rig) {
		admitAll(r)
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return m, nil }
	})
}

// commitAll commits the commands together, and waits for their answers.
func (r *rig) commitAll(cs []service.Command, done func(i int, r service.Receipt)) {
	var all sync.WaitGroup
	all.Add(len(cs))
	r.engine.Hold()
	r.g.ProposeAsync(context.Background(), cs, func(i int, receipt service.Receipt, err error) {
		defer all.Done()
		if errors.Is(err, engine.ErrResultGone) && strings.Contains(err.Error(), "result too large") {
			receipt.Err = err.Error()
		} else if err != nil {
			r.t.Errorf("command %d: %v", i, err)
		}
		done(i, receipt)
	})
	r.engine.Release()
	all.Wait()
}

func sizedCommands(n, bytes int) []service.Command {
	cs := make([]service.Command, n)
	for i := range cs {
		cs[i].Data = num(uint64(bytes))
	}
	return cs
}

// Small results come first, so that a replica cannot learn from them.
func TestResultsOfABatchAreBounded(t *testing.T) {
	const large = 1 << 20
	for name, wrap := range map[string]func(*sized) fsm.Machine{
		"any machine":       func(m *sized) fsm.Machine { return m },
		"brief":             func(m *sized) fsm.Machine { return briefSized{m} },
		"durable and brief": func(m *sized) fsm.Machine { m.durable = true; return briefSized{m} },
	} {
		t.Run(name, func(t *testing.T) {
			m := &sized{zeros: make([]byte, large)}
			cs := append(sizedCommands(1000, 1), sizedCommands(100, large)...)
			var answered, most int64
			rigWith(t, wrap(m)).commitAll(cs, func(i int, r service.Receipt) {
				most = max(most, m.made.Load()-answered)
				answered += int64(len(r.Value))
				if !bytes.Equal(num(uint64(len(r.Value))), cs[i].Data) || r.Token.Number != uint64(i+1) {
					t.Errorf("command %d got %d bytes and the number %d", i, len(r.Value), r.Token.Number)
				}
			})
			if most > portion.CallBytes+portion.HeldBytes {
				t.Errorf("%d bytes of results were in memory at once", most)
			}
		})
	}
}

func TestCommandsInOneCall(t *testing.T) {
	for _, c := range []struct {
		durable, brief bool
		want           int64
	}{{false, false, 32}, {true, false, durableCommandsMax}, {false, true, 1000}, {true, true, 1000}} {
		m := &sized{durable: c.durable}
		var machine fsm.Machine = m
		if c.brief {
			machine = briefSized{m}
		}
		r := rigWith(t, machine)
		r.until("the machine runs", func() bool { return r.g.Status().Machine.State == "running" })
		r.commitAll(sizedCommands(1000, 0), func(int, service.Receipt) {})
		if got := m.longest.Load(); got != c.want {
			t.Errorf("%+v: the longest call had %d commands", c, got)
		}
	}
}

// A batch that is delivered in portions has the same answers, sessions and digest as single commands.
func TestPortionsChangeNoResult(t *testing.T) { synctest.Test(t, portionsChangeNoResult) }

func portionsChangeNoResult(t *testing.T) {
	const tooLarge = 1<<20 + 1
	run := func(together int) (answers []service.Receipt, sum uint64) {
		m := &sized{zeros: make([]byte, tooLarge)}
		r := rigWith(t, m)
		id := r.session(1)
		var cs []service.Command
		for i := range 35 {
			first := service.Command{Data: num(uint64(i)), Session: service.Session{ID: id, Seq: uint64(i + 1)}}
			retry := service.Command{Data: num(uint64(i / 2)), Session: service.Session{ID: id, Seq: uint64(i/2 + 1)}}
			cs = append(cs, first, service.Command{Data: num(tooLarge)}, retry)
		}
		for at := 0; at < len(cs); at += together {
			r.commitAll(cs[at:min(at+together, len(cs))], func(_ int, r service.Receipt) { answers = append(answers, r) })
		}
		read := make(chan uint64)
		r.g.a.queue.Do(func(a *applier) { read <- a.st.digests.Sum })
		return answers, <-read
	}
	want, wantSum := run(1)
	got, sum := run(1000)
	if sum != wantSum || !strings.Contains(got[1].Err, "result too large") {
		t.Errorf("sum %x, want %x; %q", sum, wantSum, got[1].Err)
	}
	for i, w := range want {
		if g := got[i]; g.Token != w.Token || g.Err != w.Err || g.Duplicate != w.Duplicate || !bytes.Equal(g.Value, w.Value) {
			t.Errorf("command %d: %+v, want %+v", i, g, w)
		}
	}
}
