//go:build unix

package chaos

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestMachineKilledAndStopped_extended kills the process of the leader's machine, or stops it until
// the node detects a hang. The node itself keeps running. Another replica becomes the
// leader, and the node rebuilds the machine from the snapshot and the log.
func TestMachineKilledAndStopped_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 1000, batchDeadline: 3 * time.Second})
		l := startLoad(t, c.addresses())
		l.more(100)
		for i := range rounds(2, 20) {
			fault := []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP}[i%2]
			victim := c.leader()
			pid, before := c.runningMachine(t, victim)
			silence := l.silence()
			if err := offspring.Signal(pid, fault); err != nil {
				t.Fatalf("%s of process %d: %v", fault, pid, err)
			}
			l.more(20)
			eventually.NoError(t, "the machine is another process", func() error {
				if now, restarts := c.machine(victim); now == 0 || now == pid || restarts <= before {
					return fmt.Errorf("it is process %d, started again %d times", now, restarts)
				}
				return nil
			})
			c.settled()
			longest := silence()
			what := fmt.Sprintf("%s of the machine of %s, the leader", fault, victim.name)
			l.round(what)
			t.Logf("%s: no client got an answer for %s", what, longest.Round(time.Millisecond))
		}
		c.conclude(l)
	})
}

// silence starts to measure the longest time without an answer. The returned function ends
// the measurement and returns that time.
func (l *load) silence() (over func() time.Duration) {
	end, longest := make(chan struct{}), make(chan time.Duration)
	go func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		count, since, most := l.count.Load(), time.Now(), time.Duration(0)
		for {
			select {
			case <-tick.C:
			case <-end:
				longest <- most
				return
			}
			most = max(most, time.Since(since))
			if now := l.count.Load(); now != count {
				count, since = now, time.Now()
			}
		}
	}()
	return func() time.Duration {
		close(end)
		return <-longest
	}
}

// runningMachine is like machine, but waits until the status names a process.
func (c *agents) runningMachine(t *testing.T, n *node) (pid int, restarts int64) {
	t.Helper()
	eventually.True(t, "the status names the machine's process", func() bool {
		pid, restarts = c.machine(n)
		return pid != 0
	})
	return pid, restarts
}

// machine returns the process of a node's machine and the number of its restarts, or zeros if they are not known.
func (c *agents) machine(n *node) (pid int, restarts int64) {
	s, err := c.status()
	if err != nil {
		return 0, 0
	}
	for _, r := range s.GetReplicas() {
		if r.GetName() == n.name {
			return int(r.GetMachine().GetPid()), r.GetMachine().GetRestarts()
		}
	}
	return 0, 0
}

// TestMachineSlow stops the process of the leader's machine for nine tenths of the time.
// The machine still makes progress, so the node must not kill it.
func TestMachineSlow(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long")
	}
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", batchDeadline: 3 * time.Second})
		l := startLoad(t, c.addresses())
		l.more(100)
		for range rounds(1, 10) {
			victim := c.leader()
			pid, _ := c.runningMachine(t, victim)
			silence := l.silence()
			for range 10 {
				_ = offspring.Signal(pid, syscall.SIGSTOP)
				time.Sleep(450 * time.Millisecond) // the process stays stopped during this pause
				_ = offspring.Signal(pid, syscall.SIGCONT)
				time.Sleep(50 * time.Millisecond)
			}
			l.more(20)
			c.settled()
			if now, restarts := c.machine(victim); now != pid {
				t.Errorf("the slow machine of %s was started again, %d times", victim.name, restarts)
			}
			what := fmt.Sprintf("the machine of %s, the leader, was slow", victim.name)
			l.round(what)
			t.Logf("%s: no client got an answer for %s", what, silence().Round(time.Millisecond))
		}
		c.conclude(l)
	})
}

// TestMachineAnswersTooMuch: a machine's answer exceeds the size limit. The caller must get
// an error, and the group must keep working.
func TestMachineAnswersTooMuch(t *testing.T) {
	onVSRFirst(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local"})
		l := startLoad(t, c.addresses())
		l.more(100)
		asker, err := client.New(client.Config{Addresses: c.addresses()})
		if err != nil {
			t.Fatal(err)
		}
		defer asker.Close()
		for range rounds(1, 10) {
			silence := l.silence()
			_, err := asker.Group(group).KV().Put(t.Context(), dev.LoudWord, nil, 0)
			if client.HappenedOf(err) != client.Yes || !strings.Contains(fmt.Sprint(err), "too large") {
				t.Errorf("the caller got %v", err)
			}
			l.more(20)
			l.round("the machines answered too much")
			t.Logf("no client got an answer for %s", silence().Round(time.Millisecond))
		}
		for _, n := range c.nodes {
			if _, restarts := c.machine(n); restarts != 0 {
				t.Errorf("the machine of %s was started again, %d times", n.name, restarts)
			}
		}
		c.conclude(l)
	})
}
