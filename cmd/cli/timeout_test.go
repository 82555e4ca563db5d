package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/internal/testkit/signed"
	"github.com/diarchy/diarchy/server"
	"github.com/spf13/cobra"
)

// withoutQuorum has the arguments of the commands that need any. A plus sign stands for a space within one.
var withoutQuorum = map[string]string{
	"access add": "a --read g", "access change": "a --read g", "access remove": "a",
	"consumer create": "g c", "consumer delete": "g c", "consumer resume": "g c", "consumer run": "g c", "consumer skip": "g c --all",
	"backup choose": ".", "backup restore": "cluster.backup --group g --confirm g", "backup save": "new.backup", "backup verify": "cluster.backup",
	"backup sqlite": "g.backup deployed:g out.db --signers signers", "backup from-sqlite": "g.backup deployed:g out.backup --signers signers",
	"debug": "debug.tar.gz --seconds 0", "deploy": "--back --group g", "force-leave": "n3", "join": "127.0.0.9",
	"group add-learner": "g n3", "group create": "other", "group demote": "g n3", "group destroy": "g --confirm g",
	"group engine": "g raft", "group events": "g topic", "group export": "g g.export", "group on-crash": "g skip",
	"group place-leader": "g --node n1", "group promote": "g n3", "group quota": "g 1GiB", "group limits": "g --keys 5", "group rebuild": "g n1",
	"group remove": "g n3", "group replace": "g n3 n2", "group resolve": "g --at 1 --skip", "group revert": "g --from builtin:kv --confirm g",
	"group select": "g select", "group snapshot restore": "g g.backup --confirm g", "group snapshot save": "g other.backup",
	"group upgrade": "g --plugin p", "kv cas": "k 0 v", "kv delete": "k", "kv get": "k", "kv put": "k v",
	"lock": "l -- true", "node drain": "n3",
	"node can-terminate": "n1 --wait", "node refill": "n3",
	"plugin fetch": "g --out g.build", "plugin info": "p", "plugin replay": "g.backup deployed:g --signers signers", "plugin verify": "deployed:g --signers signers",
	"propose": "g get+k", "query": "g list", "ready": "--wait", "standby set": "n3", "standby take-over": "--i-accept-loss",
}

// runIn runs a command in a bubble, against a node of a rig.
func runIn(ctx context.Context, c *noderig.Cluster, addr, command, args string) error {
	root := newRoot(stdio{in: strings.NewReader("then put k v"), out: io.Discard, err: io.Discard})
	if lock, _, _ := root.Find([]string{command}); command == "lock" { // as with --wait 0, but a bubble cannot have its child process
		lock.RunE = func(cmd *cobra.Command, _ []string) error {
			return &failure{withTarget(cmd, func(ctx context.Context, t *target) error {
				_, err := (&lockRun{name: "l", limited: true}).acquire(ctx, cmd, t)
				return err
			})}
		}
	}
	words := strings.Fields(command + " --addr " + addr + " " + args)
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], "+", " ")
	}
	root.SetArgs(words)
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	return root.ExecuteContext(context.WithValue(ctx, dialKey{}, dialFunc(c.Dial)))
}

// commandsWithTimeout returns the commands that can ask a cluster, by their paths.
func commandsWithTimeout(cmd *cobra.Command, into map[string]*cobra.Command) map[string]*cobra.Command {
	for _, c := range cmd.Commands() {
		commandsWithTimeout(c, into)
	}
	if !cmd.HasSubCommands() && cmd.Flag("addr") != nil && cmd.Flag("timeout") != nil {
		into[strings.TrimPrefix(cmd.CommandPath(), "diarchy ")] = cmd
	}
	return into
}

func TestHelpSaysWhatTheTimeoutLimits(t *testing.T) {
	commands := commandsWithTimeout(newRoot(stdio{}), map[string]*cobra.Command{})
	for path, text := range timeoutLimits {
		if cmd := commands[path]; cmd == nil || !strings.Contains(cmd.UsageString(), text) || strings.Count(cmd.UsageString(), "--timeout duration") != 1 {
			t.Errorf("the help of %q does not say once: %s", path, text)
		}
	}
}

// kvNodes serves the group g on so many nodes. It returns the first one's address, and a function that stops the others.
func kvNodes(t *testing.T, c *noderig.Cluster, count int, engine string, machine func() fsm.Machine) (addr string, stopOthers func()) {
	machines := func(string, string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) { return machine(), nil }, nil
	}
	config := func(i int) framework.NodeConfig {
		return framework.NodeConfig{Name: fmt.Sprint("n", i), Zone: fmt.Sprint("n", i), Engines: engines, Machines: machines}
	}
	first := c.Serve(config(1), server.Config{})
	var stops []func()
	for i := 2; i <= count; i++ {
		n := c.Serve(config(i), server.Config{})
		stops = append(stops, func() { c.Stop(n) })
	}
	c.Form()
	if _, err := first.Node.Ensure(t.Context(), service.GroupSpec{Name: "g", Engine: engine, Machine: "builtin:kv", Replicas: count}); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"kv put k v", "group snapshot save g g.backup", "backup save cluster.backup"} {
		if err := runIn(t.Context(), c, first.Info.ClientAddr, command, ""); err != nil {
			t.Fatal(command, err)
		}
	}
	return first.Info.ClientAddr, func() {
		for _, stop := range stops {
			stop()
		}
	}
}

func TestEveryCommandEndsWithoutAQuorum_extended(t *testing.T) {
	if pprof.StartCPUProfile(io.Discard) == nil { // so 'debug' takes none: the profiler has a global channel, which no bubble may own
		defer pprof.StopCPUProfile()
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile("signers", []byte(signed.Key("ann").Line("kv")), 0o600); err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			c := noderig.New(t)
			addr, stopOthers := kvNodes(t, c, 3, engine, func() fsm.Machine { return kv.New() })
			stopOthers()
			time.Sleep(10 * time.Second) // in the bubble: the last node has no leader
			ctx, interrupt := context.WithCancel(t.Context())
			defer time.AfterFunc(14*time.Second, interrupt).Stop()
			var running sync.WaitGroup
			for path, cmd := range commandsWithTimeout(newRoot(stdio{}), map[string]*cobra.Command{}) {
				args, listed := withoutQuorum[path]
				if timeoutLimits[path] == limitsNothing {
					continue
				} else if !listed && strings.Contains(cmd.Use, " GROUP") {
					args = "g"
				}
				running.Go(func() {
					err := runIn(ctx, c, addr, path, "--timeout 3s "+args)
					_, isUsage := errors.AsType[*usageError](err)
					if _, ran := errors.AsType[*failure](err); isUsage || err != nil && !ran {
						t.Errorf("%s needs other arguments in withoutQuorum: %v", path, err)
					} else if ctx.Err() != nil && timeoutLimits[path] != limitsConnecting {
						t.Errorf("%s on %s has ignored its timeout: %v", path, engine, err)
					}
				})
				synctest.Wait() // cobra has global state, so commands are built one at a time
			}
			running.Wait()
		})
	}
}

func TestTimeoutEndsNoRestoreThatAdvances_extended(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		c := noderig.New(t)
		addr, _ := kvNodes(t, c, 1, "vsr", func() fsm.Machine { return slowLoader{kv.New()} })
		for _, path := range []string{"group snapshot restore", "backup restore"} {
			if err := runIn(t.Context(), c, addr, path, "--timeout 3s "+withoutQuorum[path]); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
	})
}

func TestATransferEndsOnlyWhenItsBytesStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withServedTarget(t, servertest.New(t, 1).Node(0), func(target *target) {
			target.given = 3 * time.Second
			never, out := leaderOfGroup(servertest.GroupName), &counted{w: io.Discard}
			never.isMet = func(*pb.GroupStatusResponse) bool { return false }
			err := target.whileTransferring(t.Context(), never, out, func(ctx context.Context) error {
				for out.n < 10 && notify.Sleep(ctx, 2*time.Second) {
					fmt.Fprint(out, "x")
				}
				notify.Sleep(ctx, time.Minute)
				return ctx.Err()
			})
			if out.n != 10 || !isStalled(err) {
				t.Errorf("after %d bytes: %v", out.n, err)
			}
		})
	})
}
