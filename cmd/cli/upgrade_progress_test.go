package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

// slowLoader needs longer for a state than the default of --timeout.
type slowLoader struct{ fsm.Machine }

func (m slowLoader) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	notify.Sleep(ctx, 45*time.Second)
	return m.Machine.Restore(ctx, info, r)
}

func TestUpgradeWaitsWhileThereIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := noderig.New(t)
		n := c.Serve(framework.NodeConfig{Name: "n1", Engines: engines, Machines: func(_, name string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				if name == "plugin:slow" {
					return slowLoader{kv.New()}, nil
				}
				return kv.New(), nil
			}, nil
		}}, server.Config{})
		c.Form()
		spec := service.GroupSpec{Name: "g", Engine: "vsr", Machine: "builtin:kv", Replicas: 1}
		if _, err := n.Node.Ensure(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		expect := func(command string, fails bool, parts ...string) {
			t.Helper()
			var out, stages strings.Builder
			root := newRoot(stdio{in: strings.NewReader(""), out: &out, err: &stages})
			root.SetArgs(append(strings.Fields(command), "--addr", n.Info.ClientAddr))
			root.SetOut(&out)
			root.SetErr(&stages)
			err := root.ExecuteContext(context.WithValue(t.Context(), dialKey{}, dialFunc(c.Dial)))
			for _, part := range parts {
				if all := fmt.Sprint(&stages, &out, err); (err != nil) != fails || !strings.Contains(all, part) {
					t.Fatalf("%s: expected %q in:\n%s", command, part, all)
				}
			}
		}
		expect("kv put k v --group g", false, "")
		expect("group upgrade g --plugin slow --timeout 20s", true, "--timeout 20s has ended the wait")
		expect("group upgrade g --plugin slow --dry-run", false, "commands will wait for about 45s")
		expect("group upgrade g --plugin slow", false, "n1: copying the state", "n1: switching", "runs slow", "is kept in n1:")
		expect("node drain n1", true, "n1 has the last copy", "was not drained", "--i-accept-loss")
		expect("consumer create g mail", false, "")
		expect("kv put k w --group g", false, "")
		expect("group revert g", true, "discards 1 command.", "--from plugin:slow --confirm g", "would stop consumer mail")
		expect("group status g", false, "the states are not compared: ")
		expect("group revert g --from= --confirm g", true, "--from is empty")
		expect("group revert g --from other@2 --confirm g", true, "runs plugin:slow, not other@2")
		expect("group revert g --confirm g", true, "repeat with --from plugin:slow")
		expect("group revert g --from plugin:slow --confirm g", false, "has returned to builtin:kv", "up to command 2, is kept in n1:", "consumer mail of group g has stopped")
		expect("group revert g --confirm g", true, "A revert goes back one step only")
	})
}
