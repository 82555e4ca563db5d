package enginetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// CrossRestore backs up a group of one engine and restores the backup into a group of
// another engine. It does so twice: into a group that has executed fewer commands than the
// backed-up group, and into one that has executed more. The restored state must be the same.
// Command numbers continue above those of both groups, sessions end, and a new history
// begins. CrossRestore runs in synctest bubbles only.
func CrossRestore(t *testing.T, from, to Start) {
	for _, there := range []int{50, 700} {
		t.Run(fmt.Sprintf("onto %d", there), func(t *testing.T) {
			t.Parallel()
			var saved savedGroup
			inBubble(t, func(t *testing.T) {
				c := newCluster(t, from, 3)
				defer c.finish()
				saved = c.save(300)
			})
			if t.Failed() {
				return
			}
			inBubble(t, func(t *testing.T) {
				c := newCluster(t, to, 3)
				defer c.finish()
				c.restoreSaved(saved, there)
			})
		})
	}
}

// savedGroup is a backup with the properties that the group had at the time.
type savedGroup struct {
	archive []byte
	sum     service.Checksum
	token   service.Token
	session service.SessionID
	value   string
}

// save executes commands with and without a session, and makes a backup.
func (c *cluster) save(commands int) savedGroup {
	c.t.Helper()
	x := savedGroup{session: service.SessionID{7}, value: "saved"}
	c.fill(commands)
	c.inSession(x.session, 1)
	x.token = c.write(kv.Put("one", []byte(x.value), 0)).Token
	c.awaitCaughtUp()
	l := c.leader()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var archive bytes.Buffer
	if _, err := l.g.Backup(ctx, &archive); err != nil {
		c.t.Fatalf("back up: %v", err)
	}
	sum, err := l.g.Checksum(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	x.archive, x.sum = archive.Bytes(), sum
	return x
}

// inSession opens a session and executes one command in it.
func (c *cluster) inSession(id service.SessionID, seq uint64) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	l := c.leader()
	if err := l.g.OpenSession(ctx, id, service.SessionOptions{}); err != nil {
		c.t.Fatal(err)
	}
	data := kv.Add("counter", 1)
	r, err := l.g.Propose(ctx, service.Command{Data: data, Session: service.Session{ID: id, Seq: seq}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.acknowledge(r.Token.Number, data)
}

// restoreSaved replaces this group's state by another group's backup, while one replica
// is down.
func (c *cluster) restoreSaved(x savedGroup, commands int) {
	own := service.SessionID{8}
	c.fill(commands)
	c.inSession(own, 1)
	before := c.write(kv.Put("one", []byte("here before"), 0)).Token
	late := c.follower()
	late.crash()
	l := c.leader()
	hash := c.stage(l, x.archive, c.live()...)
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if _, err := l.g.RestoreStaged(ctx, hash, false); err != nil {
		c.t.Fatalf("restore: %v", err)
	}
	late.start()
	c.mustRead("one", x.value)
	c.awaitCaughtUp()
	above := max(before.Number, x.token.Number)
	for _, n := range c.nodes {
		sum, err := n.g.Checksum(ctx)
		if err != nil {
			c.t.Fatalf("%s: %v", n.id, err)
		}
		if sum.SHA256 != x.sum.SHA256 || sum.Number < above || sum.History == before.History || sum.History == x.token.History {
			c.t.Errorf(mark.Unsafe+"%s: %+v; the backup has %+v, and this group had %+v", n.id, sum, x.sum, before)
		}
	}
	for _, id := range []service.SessionID{x.session, own} {
		command := service.Command{Data: kv.Add("counter", 1), Session: service.Session{ID: id, Seq: 1}}
		if _, err := c.leader().g.Propose(ctx, command); !errors.Is(err, engine.ErrSessionExpired) {
			c.t.Errorf("a command in a session from before the restore: %v", err)
		}
	}
	for _, token := range []service.Token{before, x.token} {
		if _, err := c.query(c.leader(), "one", service.ReadQuery{After: token}); !errors.Is(err, engine.ErrOtherHistory) {
			c.t.Errorf("a token from before the restore: %v", err)
		}
	}
	c.mustRead("counter", "1") // nothing was executed twice
	if r := c.write(put(1)); r.Token.Number != above+1 || r.Token.History == before.History {
		c.t.Errorf(mark.Unsafe+"the first command after the restore: %+v, want number %d", r.Token, above+1)
	}
	// The restored state must survive a restart.
	late.crash()
	late.start()
	c.awaitCaughtUp()
	c.mustRead("one", x.value)
}
