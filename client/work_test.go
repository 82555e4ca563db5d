package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// errands makes a job of each command, and answers it with the outcome. It gives a job up after two attempts.
type errands struct {
	fsm.Base
	fsm.Typed[errand, string]
	box fsm.Outbox[errand]
}

type errand struct {
	Call    uint64 `json:"call"`
	Padding int    `json:"padding,omitempty"` // the length that Text gets
	Text    string `json:"text"`
}

func (m *errands) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Capabilities: fsm.Capabilities{Ticks: true, Callers: true}}, nil
}

// errandsOf returns the machine of a group. Only "errands" has an outbox.
func errandsOf(group, _ string) (fsm.Factory, error) {
	return func(context.Context) (fsm.Machine, error) {
		m := &errands{}
		m.Handle = func(e fsm.Entry, c errand) (string, error) {
			if group == "lenient" {
				return "fine", nil
			}
			m.box.Add(errand{Call: e.Index, Text: c.Text + strings.Repeat("x", c.Padding)})
			return "", fsm.ErrLater
		}
		if group == "strict" {
			m.Decode = fsm.StrictJSON[errand]
		}
		if group == "errands" {
			m.Outbox = m.box.Serve(fsm.OutboxHandlers[errand]{
				Done: func(_ fsm.Entry, j fsm.Job[errand], result []byte) {
					m.Send(fsm.Answer(j.Value.Call, fmt.Appendf(nil, "attempt %d: %s", j.Attempts, result), ""))
				},
				Failed: func(j fsm.Job[errand], reason string) {
					if j.Attempts == 2 && m.box.Cancel(j.ID) {
						m.Refuse(j.Value.Call, errors.New(reason))
					}
				},
			})
		}
		return m, nil
	}, nil
}

// workshop is three real nodes in a bubble, with the group "errands".
type workshop struct {
	*noderig.Cluster
	t      *testing.T
	ctx    context.Context
	engine string
	client *client.Client
}

func inWorkshops(t *testing.T, test func(*testing.T, *workshop)) {
	engines := map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}
	for name := range engines {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				w := &workshop{Cluster: noderig.New(t), t: t, ctx: ctx, engine: name}
				for i := range 3 {
					w.Serve(framework.NodeConfig{Name: fmt.Sprint("n", i), Engines: engines, Machines: errandsOf}, server.Config{})
				}
				w.Form()
				var err error
				if w.client, err = client.New(client.Config{Addresses: []string{w.Running()[0].Info.ClientAddr}, Dial: w.Dial}); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = w.client.Close() })
				w.create("errands")
				test(t, w)
			})
		})
	}
}

func (w *workshop) create(group string) {
	spec := service.GroupSpec{Name: group, Engine: w.engine, Machine: "builtin:errands", Replicas: 3}
	spec.Limits.CommandBytes, spec.Limits.ResultBytes = 8<<10, 8<<10
	if _, err := w.Running()[0].Node.Ensure(w.ctx, spec); err != nil {
		w.t.Fatal(err)
	}
}

// work starts a worker. The channel gets the error of Work.
func (w *workshop) work(ctx context.Context, do func(context.Context, string, []byte) ([]byte, error)) <-chan error {
	ended := make(chan error, 1)
	go func() { ended <- w.client.Group("errands").Work(ctx, do) }()
	return ended
}

func (w *workshop) expect(command, want string) {
	w.t.Helper()
	res, err := w.client.Group("errands").Propose(w.ctx, []byte(command))
	if got := fmt.Sprintf("%s, %v", res.Value, err); !strings.HasPrefix(got, want) {
		w.t.Errorf("%s: %q, want %q", command, got, want)
	}
}

func TestWorkReportsOutcomes(t *testing.T) {
	inWorkshops(t, func(t *testing.T, w *workshop) {
		ctx, stop := context.WithCancel(w.ctx)
		defer stop()
		tried := map[string]bool{}
		ended := w.work(ctx, func(_ context.Context, id string, job []byte) ([]byte, error) {
			again := tried[id]
			tried[id] = true
			switch text := string(job); {
			case strings.Contains(text, "flaky") && !again, strings.Contains(text, "hopeless"):
				return nil, errors.New("no luck")
			case strings.Contains(text, "wordy"):
				return make([]byte, 9000), nil
			case strings.Contains(text, "last"):
				stop()
			}
			return []byte("\xff"), nil
		})
		w.expect(`{"text":"flaky"}`, "attempt 2: \xff, <nil>")
		w.expect(`{"text":"hopeless"}`, ", no luck")
		w.expect(`{"text":"wordy"}`, ", the result cannot be reported")
		w.expect(`{"text":"last"}`, "attempt 1: \xff, <nil>")
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestOversizedJobStopsNoWorker(t *testing.T) {
	inWorkshops(t, func(t *testing.T, w *workshop) {
		ended := make(chan error, 1)
		time.AfterFunc(5*time.Second, func() { // so that its first take is answered at once, and the second later
			ended <- <-w.work(w.ctx, func(context.Context, string, []byte) ([]byte, error) { return nil, nil })
		})
		w.expect(`{"padding":9000}`, ", the worker has ended")
		w.expect(`{}`, "attempt 1: , <nil>")
		_ = w.client.Close()
		<-ended
	})
}

func TestWorkGoesOnAfterAnOutage(t *testing.T) {
	inWorkshops(t, func(t *testing.T, w *workshop) {
		var first string
		ended := w.work(w.ctx, func(ctx context.Context, id string, _ []byte) ([]byte, error) {
			if first != "" {
				return fmt.Append(nil, id == first), nil
			}
			first = id
			heal := w.Cut([]string{"client"}, []string{"n0", "n1", "n2"})
			time.AfterFunc(20*time.Second, heal)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		w.expect(`{}`, "attempt 2: true, <nil>")
		_ = w.client.Close()
		if err := <-ended; !errors.Is(err, client.ErrClosed) {
			t.Error(err)
		}
	})
}

func TestWorkNeedsAnOutbox(t *testing.T) {
	inWorkshops(t, func(t *testing.T, w *workshop) {
		w.create("lenient")
		w.create("strict")
		for group, want := range map[string]error{"lenient": client.ErrUnsupported, "strict": client.ErrRefused, "none": client.ErrNoSuchGroup} {
			err := w.client.Group(group).Work(w.ctx, nil)
			if !errors.Is(err, want) || group != "none" && !strings.Contains(err.Error(), "fsm.Outbox") {
				t.Errorf("%s: %v", group, err)
			}
		}
	})
}
