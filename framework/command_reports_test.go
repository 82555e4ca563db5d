package framework_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// slowLines receives the log lines about slow commands.
type slowLines chan string

func (l slowLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "slow command") {
		select {
		case l <- string(line):
		default:
		}
	}
	return len(line), nil
}

// slowNotes is a notes machine that takes the time "executes" for each batch.
type slowNotes struct{ notes }

const executes = 7 * time.Millisecond

func (m *slowNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	time.Sleep(executes)
	return m.notes.Apply(ctx, b, results)
}

// The node that receives a client's command knows how long each stage took, even if
// another node leads the group. It logs each slow command in one line, without the command's
// data. In this test every command counts as slow.
func TestStagesOfCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines, reports := make(slowLines, 100), make(chan CommandReport, 100)
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			c.SlowCommand, c.Logger = time.Nanosecond, slog.New(slog.NewTextHandler(lines, nil))
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return &slowNotes{}, nil }, nil
			}
			c.Trace = func(ctx context.Context) func(CommandReport) {
				if ctx.Value(traced{}) == nil {
					return nil
				}
				return func(r CommandReport) { reports <- r }
			}
		}
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		leader, followers, _ := hosts(t, r, nodes, "notes")
		ctx := context.WithValue(r.ctx(time.Minute), traced{}, true)
		for name, n := range map[string]*rigNode{"the leader": leader, "a follower": followers[0]} {
			if _, err := n.Propose(ctx, "notes", service.Command{Data: []byte("private")}); err != nil {
				t.Fatal(err)
			}
			one := <-reports
			answered := make(chan error, 1)
			n.ProposeAsync(ctx, "notes", []service.Command{{Data: []byte("private")}}, func(_ int, _ service.Receipt, err error) { answered <- err })
			if err := <-answered; err != nil {
				t.Fatal(err)
			}
			for _, got := range []CommandReport{one, <-reports} {
				forwarded := n != leader
				if got.Group != "notes" || got.Kind != "write" || got.Err != nil || got.Executing != executes || got.Total < got.Executing+got.Replicating {
					t.Errorf("sent to %s: the report is %+v", name, got)
				}
				if (got.Leader == leader.id) != forwarded || (got.Forwarding() > 0) != forwarded {
					t.Errorf("sent to %s: forwarded to %q in %s", name, got.Leader, got.Forwarding())
				}
			}
		}
		if _, err := leader.Query(ctx, "notes", service.ReadQuery{}); err != nil {
			t.Fatal(err)
		}
		if got := <-reports; got.Kind != "read" {
			t.Errorf("the report of a read is %+v", got)
		}
		line := <-lines
		for _, want := range []string{"group=notes kind=write total=", " forwarding=", " replicating=", " waiting=", " executing="} {
			if !strings.Contains(line, want) {
				t.Errorf("the log line has no %q: %s", want, line)
			}
		}
		if strings.Contains(line, "private") {
			t.Errorf("the log has the command: %s", line)
		}
	})
}

type traced struct{}
