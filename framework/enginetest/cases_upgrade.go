package enginetest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// version is used as GroupConfig.Machines. The node has every version of the machine,
// except the one that removeVersion has removed.
func (l *ledger) version(name string) (fsm.Factory, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.missingVersion == name {
		return nil, fmt.Errorf("machine %s is not here", name)
	}
	return func(context.Context) (fsm.Machine, error) { return &machine{kv.New(), l, name}, nil }, nil
}

func (l *ledger) removeVersion(name string) {
	l.mu.Lock()
	l.missingVersion = name
	l.mu.Unlock()
}

// upgrade asks the leader to upgrade the machine to the named version. It repeats the request until
// the group has either switched to that version or refused it.
func (c *cluster) upgrade(name string) error {
	for end := time.Now().Add(10 * within); ; {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		_, err := c.leader().g.CommitUpgrade(ctx, name, 0)
		cancel()
		if err == nil || errors.Is(err, engine.ErrNotUpgraded) {
			return err
		}
		if engine.HappenedOf(err) == engine.Yes || time.Now().After(end) {
			c.t.Fatal(err)
		}
		c.sleep(10 * time.Millisecond)
	}
}

// awaitMachine waits until the given replicas run the machine with the given name.
func (c *cluster) awaitMachine(name string, ns ...*node) {
	c.t.Helper()
	c.until("they run "+name, func() bool {
		for _, n := range ns {
			if m := n.g.Status().Machine; m.Machine != name || m.State != "running" {
				return false
			}
		}
		return true
	})
}

// caseUpgradeUnderLoad upgrades the machine four times: normally, to a version that a
// majority lacks, to one that a follower lacks, and while the leader crashes. The
// clients' history must stay correct, and each command must be executed by the same
// version on all replicas.
func caseUpgradeUnderLoad(c *cluster) {
	stop := c.load(3)
	must := func(name string) {
		c.t.Helper()
		if err := c.upgrade(name); err != nil {
			c.t.Fatalf("upgrade to %s: %v", name, err)
		}
	}
	must("two")
	c.awaitMachine("two", c.nodes...)

	for _, n := range c.nodes[:2] {
		n.ledger.removeVersion("three")
	}
	if err := c.upgrade("three"); !errors.Is(err, engine.ErrNotUpgraded) {
		c.t.Errorf("an upgrade that a majority lacks: %v", err)
	}
	c.write(put(1))
	c.awaitMachine("two", c.nodes...)

	out := c.follower()
	out.ledger.removeVersion("four")
	must("four")
	c.write(put(2))
	c.until(string(out.id)+" has no machine", func() bool { return out.g.Status().Machine.State == "down" })
	out.ledger.removeVersion("")
	c.awaitMachine("four", c.nodes...)

	l := c.leader()
	for _, n := range c.nodes {
		n.ledger.hangRestore()
	}
	done := make(chan error, 1)
	c.spawn(func() {
		defer close(done) // upgrade does not return if it fails the test
		done <- c.upgrade("five")
	})
	c.until("every replica prepares it", func() bool {
		for _, n := range c.nodes {
			if !n.ledger.isRestoring() {
				return false
			}
		}
		return true
	})
	l.crash()
	for _, n := range c.nodes {
		n.ledger.release()
	}
	if err := <-done; err != nil {
		c.t.Error(err)
	}
	l.start()
	c.awaitMachine("five", c.nodes...)
	stop()
	c.awaitCaughtUp()
	c.sameVersions()
}

// sameVersions checks that every command was executed by the same version on all
// replicas.
func (c *cluster) sameVersions() {
	by := map[uint64]string{}
	for _, n := range c.nodes {
		n.ledger.mu.Lock()
		for number, version := range n.ledger.versions {
			if was, ok := by[number]; ok && was != version {
				c.t.Errorf(mark.Unsafe+"command %d was executed by version %q and on %s by %q", number, was, n.id, version)
			}
			by[number] = version
		}
		n.ledger.mu.Unlock()
	}
}
