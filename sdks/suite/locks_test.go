//go:build unix

package suite

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// forever is a ttl that no case outlasts, so neither a keep-alive nor a timeout can do the client's work.
const forever = 3600

func (c *cluster) store() client.KV { return c.witness.Group("kv").KV() }

// take waits until the witness has a lock.
func (c *cluster) take(t *testing.T, key string) *client.Lock {
	l, err := c.store().Lock(eventually.Context(t), key, client.LockOptions{Timeout: forever * time.Second})
	check(t, err)
	return l
}

// queue returns when the group has executed a request for a lock. The result waits for the reply.
func (c *cluster) queue(t *testing.T, d *driver, r request) func() reply {
	_, _, before, err := c.store().Get(eventually.Context(t), r.Key, client.ReadOptions{})
	check(t, err)
	granted := d.begin(r)
	_, err = c.witness.Group("kv").WaitAfter(eventually.Context(t), before)
	check(t, err)
	return granted
}

// Each of two outages makes a stream of the key's events fail for good: the first in a client that goes on
// after a position, the second in one that does not wait for a quorum.
func holderAfterOutages(t *testing.T, c *cluster) {
	c.roles(t, "kv")
	d := c.connect(t)
	d.do(request{Op: "lock", Name: "l", Key: "outlives", TTL: forever})

	c.cutOff()
	for range 3 {
		_, err := c.store().Put(eventually.Context(t), "another", nil, 0)
		check(t, err)
	}
	for _, n := range c.Nodes {
		eventually.NoError(t, "a snapshot", func() error {
			_, err := n.RPC().TakeSnapshot(eventually.Context(t), &pb.TakeSnapshotRequest{Group: "kv"})
			return err
		})
	}
	for _, n := range c.Nodes {
		n.Process().Kill()
	}
	for _, n := range c.Nodes {
		check(t, n.Start())
	}
	c.roles(t, "kv")
	c.mend()
	d.do(request{Op: "get", Key: "another"})

	for _, n := range c.Nodes[1:] {
		n.Process().Kill()
	}
	for _, err := range c.witness.Group("kv").Events(eventually.Context(t), "outlives", client.EventOptions{}) {
		equal(t, fmt.Sprint("the lack of a quorum is the reason of ", err), errors.Is(err, client.ErrNoQuorum), true)
	}
	for _, n := range c.Nodes[1:] {
		check(t, n.Start())
	}
	c.roles(t, "kv")

	_, err := c.store().Delete(eventually.Context(t), "outlives")
	check(t, err)
	d.do(request{Op: "lost", Name: "l"})
	d.fails(request{Op: "unlock", Name: "l"}, "conflict", "no")
}

// A client with slow queries waits for a node longer than a lock's ttl. Its keep-alives must not.
func holderOnSilentNode(t *testing.T, c *cluster) {
	eventually.WithMoreTime(t, func(factor int) error {
		c.mend()
		leader, _ := c.roles(t, "kv")
		d, key, ttl := c.connectPatiently(t), fmt.Sprint("silent/", factor), 3*factor
		token := d.do(request{Op: "lock", Key: key, TTL: float64(ttl)}).Number
		c.relays[leader].muteAt.Store(new(""))

		_, err := c.store().Put(eventually.Context(t), "hourglass", nil, 2*time.Duration(ttl)*time.Second)
		check(t, err)
		eventually.True(t, "twice the ttl has passed", func() bool { return c.revision(t, "hourglass") == 0 })
		if c.revision(t, key) != token {
			return errors.New("the lock was lost, although two nodes respond")
		}
		if !c.relays[leader].lost.Load() {
			return errors.New("the client has not used the silent node")
		}
		return nil
	})
}

// revision returns 0 if the key does not exist.
func (c *cluster) revision(t *testing.T, key string) int64 {
	item, _, _, err := c.store().Get(eventually.Context(t), key, client.ReadOptions{})
	check(t, err)
	return int64(item.Revision)
}

func waiterAfterOutage(t *testing.T, c *cluster) {
	d, holder := c.connect(t), c.take(t, "standby")
	granted := c.queue(t, d, request{Op: "lock", Name: "l", Key: "standby", TTL: 3})
	c.cutOff()
	check(t, holder.Unlock(eventually.Context(t)))
	holder = c.take(t, "standby") // so the waiter's session has timed out
	c.mend()
	check(t, holder.Unlock(eventually.Context(t)))
	equal(t, mark.Unsafe+"the token has risen", succeeded(t, granted()).Number > int64(holder.Token()), true)
}

// The grants reach a process that stands still until its sessions have timed out. They then race its timers.
func pausedWaiter(t *testing.T, c *cluster) {
	d := c.connect(t)
	var holders [16]*client.Lock
	var granted [len(holders)]func() reply
	key := func(i int) string { return fmt.Sprint("paused/", i) }
	for i := range holders {
		holders[i] = c.take(t, key(i))
		granted[i] = c.queue(t, d, request{Op: "lock", Key: key(i), TTL: 3})
	}
	d.pause(t)
	for _, l := range holders {
		check(t, l.Unlock(eventually.Context(t)))
	}
	for i := range holders {
		holders[i] = c.take(t, key(i))
	}
	check(t, d.cmd.Process.Signal(syscall.SIGCONT))
	for i, l := range holders {
		check(t, l.Unlock(eventually.Context(t)))
		equal(t, mark.Unsafe+"the token is newer than that of the holder in between", succeeded(t, granted[i]()).Number > int64(l.Token()), true)
	}
}

// pause returns when all threads of the driver stand still. Some run on after the signal, and could still take a grant.
func (d *driver) pause(t *testing.T) {
	check(t, d.cmd.Process.Signal(syscall.SIGSTOP))
	var status syscall.WaitStatus
	eventually.NoError(t, "the driver has stopped", func() error {
		_, err := syscall.Wait4(d.cmd.Process.Pid, &status, syscall.WUNTRACED, nil) // a signal may interrupt it
		return err
	})
	equal(t, "the driver has stopped, and not ended", status.Stopped(), true)
}

// The delay follows the time that a grant takes, so the interruptions come at about that moment.
func interruptedWaiter(t *testing.T, c *cluster) {
	d := c.connect(t)
	d.do(request{Op: "get", Key: "another"})
	r := request{Op: "interrupt", TTL: forever, Wait: 0.002}
	for i := range 100 {
		if r.Key = fmt.Sprint("interrupted/", i); d.do(r).OK {
			r.Wait /= 1.1
		} else {
			r.Wait *= 1.1
		}
	}
	eventually.True(t, "no lock is held", func() bool {
		items, _, err := c.store().List(eventually.Context(t), kv.List{Prefix: "interrupted/"}, client.ReadOptions{})
		return err == nil && len(items) == 0
	})
}
