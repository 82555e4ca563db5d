package enginetest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// restoring is one round of caseRestoreInterrupted.
type restoring struct {
	c       *cluster
	leader  *node
	archive []byte
	result  chan error // result of the interrupted step
}

// caseRestoreInterrupted crashes all replicas at each step of a restore. Afterwards all
// must have the complete old state or the complete new one.
func caseRestoreInterrupted(c *cluster) {
	const old, fresh, either = "old", "new", "either"
	for i, x := range []struct {
		step  string
		want  string
		until func(*restoring)
	}{
		{"while the archive is being received", old, (*restoring).duringUpload},
		{"when one replica has it", old, func(r *restoring) { c.stage(r.leader, r.archive) }},
		{"when all replicas have it", old, func(r *restoring) { c.stage(r.leader, r.archive, c.live()...) }},
		{"proposed but not committed", either, (*restoring).whileProposed},
		{"committed but not executed", fresh, (*restoring).whileCommitted},
		{"while every machine restores it", fresh, (*restoring).duringRestore},
		{"done", fresh, (*restoring).done},
	} {
		a, b := fmt.Sprintf("backed up %d", i), fmt.Sprintf("later %d", i)
		r := &restoring{c: c, result: make(chan error, 1)}
		r.prepare(a, b)
		history := r.leader.g.Status().History
		x.until(r)
		for _, n := range c.nodes {
			n.crash()
		}
		for _, n := range c.nodes {
			n.ledger.release()
			n.start()
		}
		c.leader()
		c.awaitCaughtUp()
		values := map[string]string{c.stale(c.nodes[0], "one"): c.stale(c.nodes[0], "two")}
		isNew := c.nodes[0].g.Status().History != history
		for _, n := range c.nodes {
			one, two, h := c.stale(n, "one"), c.stale(n, "two"), n.g.Status().History
			if _, same := values[one]; !same || one != two || h != c.nodes[0].g.Status().History {
				c.t.Errorf(mark.Unsafe+"%s: %s has %q and %q in history %s, but %s has %v", x.step, n.id, one, two, h, c.nodes[0].id, values)
			}
			if want := map[bool]string{true: a, false: b}[isNew]; one != want {
				c.t.Errorf(mark.Unsafe+"%s: %s has %q; its history says it should be %q", x.step, n.id, one, want)
			}
		}
		if got := map[bool]string{true: fresh, false: old}[isNew]; x.want != either && got != x.want {
			c.t.Errorf(mark.Unsafe+"%s: the %s state came back, want the %s", x.step, got, x.want)
		}
	}
}

// prepare takes a backup, then changes the state.
func (r *restoring) prepare(backedUp, later string) {
	c := r.c
	write := func(v string) {
		c.write(kv.Put("one", []byte(v), 0))
		c.write(kv.Put("two", []byte(v), 0))
	}
	write(backedUp)
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var archive bytes.Buffer
	if _, err := c.leader().g.Backup(ctx, &archive); err != nil {
		c.t.Fatal(err)
	}
	write(later)
	c.awaitCaughtUp()
	r.archive, r.leader = archive.Bytes(), c.leader()
}

func (c *cluster) stale(n *node, key string) string {
	c.t.Helper()
	a, err := c.query(n, key, service.ReadQuery{Consistency: service.Stale})
	if err != nil {
		c.t.Errorf("%s: read %s: %v", n.id, key, err)
	}
	out, _ := decodeRead(a.Value)
	return out.Value
}

// duringUpload sends the leader only half of the archive.
func (r *restoring) duringUpload() {
	in, out := io.Pipe()
	go func() {
		_, _, err := r.leader.g.StageRestore(context.Background(), in)
		r.result <- err
	}()
	if _, err := out.Write(r.archive[:len(r.archive)/2]); err != nil {
		r.c.t.Fatal(err)
	}
	out.CloseWithError(io.ErrUnexpectedEOF)
	if err := <-r.result; engine.HappenedOf(err) != engine.No {
		r.c.t.Errorf("half an archive: %v", err)
	}
}

// whileProposed proposes the restore on a leader that is cut off, so no other replica gets
// the entry.
func (r *restoring) whileProposed() {
	hash := r.c.stage(r.leader, r.archive, r.c.live()...)
	r.leader.isolate()
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	if _, err := r.leader.g.RestoreStaged(ctx, hash, false); engine.HappenedOf(err) == engine.Yes {
		r.c.t.Errorf("a restore without a quorum: %v", err)
	}
}

// whileCommitted commits the restore while all machines hang, so none executes it.
func (r *restoring) whileCommitted() {
	c := r.c
	hash := c.stage(r.leader, r.archive, c.live()...)
	for _, n := range c.nodes {
		n.ledger.hangApply()
	}
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	_, err := r.leader.g.Propose(ctx, service.Command{Data: kv.Put("one", []byte("in between"), 0)})
	cancel()
	if err == nil {
		c.t.Error("a hanging machine answered")
	}
	before := r.leader.g.EngineStatus().Last
	r.commit(hash)
	c.until("the restore is committed", func() bool { return r.allKnow(before) })
}

// allKnow reports whether every replica knows a committed position above p.
func (r *restoring) allKnow(p engine.Position) bool {
	for _, n := range r.c.nodes {
		if n.g.EngineStatus().Commit <= p {
			return false
		}
	}
	return true
}

// commit proposes the restore and does not wait for the result.
func (r *restoring) commit(hash [32]byte) {
	g := r.leader.g
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*within)
		defer cancel()
		_, err := g.RestoreStaged(ctx, hash, false)
		r.result <- err
	}()
}

// duringRestore waits until every machine has read half of the backup.
func (r *restoring) duringRestore() {
	c := r.c
	hash := c.stage(r.leader, r.archive, c.live()...)
	for _, n := range c.nodes {
		n.ledger.hangRestore()
	}
	r.commit(hash)
	c.until("every machine is restoring the backup", func() bool {
		for _, n := range c.nodes {
			if !n.ledger.isRestoring() {
				return false
			}
		}
		return true
	})
}

func (r *restoring) done() {
	hash := r.c.stage(r.leader, r.archive, r.c.live()...)
	r.commit(hash)
	if err := <-r.result; err != nil {
		r.c.t.Error(err)
	}
}
