package framework_test

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// bulkyNotes is a notes machine that takes two seconds to load a state.
type bulkyNotes struct {
	notes
	isTyped bool
}

func (m *bulkyNotes) Open(ctx context.Context) (fsm.Opened, error) {
	opened, err := m.notes.Open(ctx)
	opened.Capabilities.TypedCalls = m.isTyped
	return opened, err
}

func (m *bulkyNotes) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	time.Sleep(2 * time.Second)
	return m.notes.Restore(ctx, info, r)
}

func TestRequestsSayThatTheyWaitedForADeploy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines, reports := make(slowLines, 100), make(chan CommandReport, 100)
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			c.SlowCommand, c.Logger = time.Second, slog.New(slog.NewTextHandler(lines, nil))
			c.Machines = func(_, machine string) (fsm.Factory, error) {
				isTyped := !strings.Contains(machine, "@2")
				return func(context.Context) (fsm.Machine, error) { return &bulkyNotes{isTyped: isTyped}, nil }, nil
			}
			c.Trace = func(ctx context.Context) func(CommandReport) {
				if origin.Of(ctx).Caller == "" {
					return nil
				}
				return func(r CommandReport) { reports <- r }
			}
		}
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		leader, followers, _ := hosts(t, r, nodes, "notes")
		r.propose(leader, "notes", "first")
		ctx := origin.Origin{Caller: "shop"}.In(r.ctx(time.Minute))
		var all sync.WaitGroup
		all.Go(func() {
			if _, err := leader.Upgrade(ctx, "notes", "plugin:notes@2", service.UpgradeOptions{}); err != nil {
				t.Error(err)
			}
		})
		r.eventually("the deploy holds commands up", func() bool {
			s, _ := leader.LocalStatus("notes")
			return s.Machine.Upgrade != nil
		})

		trace := strings.Repeat("7", 32)
		buy := service.Command{Data: []byte(`{"buy": "private"}`), Traceparent: "00-" + trace + "-000000000000000b-01"}
		brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		for _, n := range []*rigNode{leader, followers[0]} { // the reports have the errors
			all.Go(func() { _, _ = n.Propose(ctx, "notes", buy) })
			all.Go(func() { _, _ = n.Propose(brief, "notes", buy) })
			all.Go(func() { _, _ = n.Query(brief, "notes", service.ReadQuery{Data: buy.Data}) })
			all.Go(func() { _ = n.OpenSession(brief, "notes", service.SessionID{1}, service.SessionOptions{}) })
		}
		all.Wait()
		for range 8 {
			got := <-reports
			if got.Pause.Cause != service.PauseDeploy || got.Pause.Took < got.Total/2 || got.Name == "" || (got.Number == 0) != (got.Err != nil) {
				t.Errorf("during the deploy, a report is %+v", got)
			}
		}
		line := <-lines
		for _, want := range []string{" waited_for=deploy paused=", " name=buy number=", " caller=shop trace_id=" + trace} {
			if !strings.Contains(line, want) || strings.Contains(line, "private") {
				t.Errorf("expected %q and no arguments in: %s", want, line)
			}
		}

		_, _ = leader.Propose(ctx, "notes", buy)
		if got := <-reports; got.Err != nil || got.Pause != (service.Pause{}) || got.Name != "" {
			t.Errorf("after the deploy of a state machine with its own encoding, the report is %+v", got)
		}

		r.stop(leader.Self().Name)
		r.stop(followers[1].Self().Name)
		r.eventually("a read has waited for an election", func() bool {
			_, _ = followers[0].Query(ctx, "notes", service.ReadQuery{})
			return (<-reports).Pause.Cause == service.PauseElection
		})
	})
}
