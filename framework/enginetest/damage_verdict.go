package enginetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// damageRun is a group with damaged replicas.
type damageRun struct {
	*engineGroup
	of      *specimen
	damage  damage
	rng     *rand.Rand
	damaged map[*member]string // the damage to each damaged replica
	refused map[*member]error  // why a replica did not start
	reopens bool               // restart stopped replicas, because their disks are healthy again
}

// damageFiles applies this run's damage to a replica.
func (d *damageRun) damageFiles(n *member) {
	d.t.Helper()
	done, err := d.of.inflict(d.damage, slices.Index(d.nodes, n), n.dir, d.rng)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the engine may be removing files
		d.t.Fatalf("%s: %s: %v", n.id, d.damage, err)
	}
	d.damaged[n] = done
	d.t.Logf("%s: %s", n.id, done)
}

// start starts replicas at the same time, because they may need each other. It records the
// replicas that refuse to start.
func (d *damageRun) start(ns ...*member) {
	d.t.Helper()
	errs := make([]error, len(ns))
	var all sync.WaitGroup
	for i, n := range ns {
		all.Go(guard(n.b.t, func() { errs[i] = n.tryStart() }))
	}
	all.Wait()
	for i, n := range ns {
		if delete(d.refused, n); errs[i] != nil {
			d.t.Logf("%s refuses: %v", n.id, errs[i])
			d.refused[n] = errs[i]
		}
	}
}

// retry tries again to start the replicas that refused, as a Node does. It reports whether
// any of them runs now.
func (d *damageRun) retry() bool {
	d.t.Helper()
	refused := slices.DeleteFunc(slices.Clone(d.nodes), func(n *member) bool { return d.refused[n] == nil })
	d.start(refused...)
	return slices.ContainsFunc(refused, func(n *member) bool { return n.e != nil })
}

// stop closes a replica. A damaged one may return an error.
func (d *damageRun) stop(n *member) {
	d.t.Helper()
	if n.e == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if err := n.e.Close(ctx); err != nil && d.damaged[n] == "" {
		d.t.Errorf("%s: close: %v", n.id, err)
	}
	n.host.close()
	if err := n.streams.Close(); err != nil {
		d.t.Error(err)
	}
	n.e = nil
}

func (d *damageRun) end() {
	d.t.Helper()
	for _, n := range d.nodes {
		d.stop(n)
	}
	if d.record.check(); d.t.Failed() {
		d.t.Logf("damage: %v", d.damage)
	}
}

// restartAll restarts all replicas. Data that a replica has rejected, repaired or skipped
// must not reappear.
func (d *damageRun) restartAll(x expected) {
	d.t.Helper()
	for _, n := range d.nodes {
		d.stop(n)
	}
	d.start(d.nodes...)
	d.check(x)
}

// problem returns the problem that a replica reports, "" if there is none.
func (d *damageRun) problem(n *member) string {
	if err := d.refused[n]; err != nil {
		return err.Error()
	}
	if n.e == nil {
		return ""
	}
	s := n.e.Status()
	if s.Err != nil {
		return s.Err.Error()
	}
	return s.Warning
}

// causes are words that explain a problem. An error must contain one of them: "unexpected
// EOF" explains nothing.
var causes = []string{
	"damage", "corrupt", "checksum", "rotten", "gone", "lost", "lack", "missing", "wiped", "old", "another", "not hold", "holds no", "no copy",
	"no such file", "cannot be read", "cut short", "empty", "anew", "made for", "belongs", "input/output error", "cannot read",
}

// mustExplain fails unless the replica is damaged and its message names the cause.
func (d *damageRun) mustExplain(n *member, text string) {
	d.t.Helper()
	if d.damaged[n] == "" {
		d.t.Errorf("%s is undamaged but reports: %s", n.id, text)
	}
	if !slices.ContainsFunc(causes, func(c string) bool { return strings.Contains(text, c) }) {
		d.t.Errorf("%s reports a problem without its cause: %s", n.id, text)
	}
}

// expected is what a group must do after the damage.
type expected int

const (
	mustServe expected = iota // a majority is undamaged
	mayHalt                   // the group serves, or a replica reports why it does not
	mayWait                   // the group serves, or waits for replicas that are down
)

// patience is how long a test waits for a group to serve if the group may also halt.
const patience = 20 * time.Second

// check fails unless the group does what is expected and every replica has all acknowledged
// commands.
func (d *damageRun) check(x expected) {
	d.t.Helper()
	last, ok := d.awaitService(x)
	if d.retry() && !ok {
		last, ok = d.awaitService(x)
	}
	for n, err := range d.refused {
		d.mustExplain(n, err.Error())
	}
	switch {
	case ok:
		for _, n := range d.nodes {
			d.awaitRecovered(n, last)
		}
	case x == mustServe:
		d.t.Fatalf("a majority is undamaged, but the group does not serve\n%s", d.describeAll())
	case x == mayHalt:
		d.mustExplainHalt()
	}
	for _, n := range d.live() {
		d.audit(n)
	}
	if d.t.Failed() {
		d.t.Fatal(d.describeAll())
	}
}

func (d *damageRun) describeAll() string {
	out := d.describe()
	for n, err := range d.refused {
		out += fmt.Sprintf("%s refuses: %v\n", n.id, err)
	}
	return out
}

// awaitService waits until the group commits a new command, and returns its position. The
// test fails if a leader has lost an acknowledged command.
func (d *damageRun) awaitService(x expected) (engine.Position, bool) {
	d.t.Helper()
	wait := patience
	if x == mustServe {
		wait = within
	}
	for end := time.Now().Add(wait); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		d.reopenStopped()
		for _, n := range d.live() {
			if n.e.Status().Role != engine.RoleLeader {
				continue
			}
			acked := d.record.acked()
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			at, err := n.e.ReadIndex(ctx)
			cancel()
			if err != nil {
				continue
			}
			if at < acked {
				d.t.Fatalf(mark.Unsafe+"%s leads and reads at position %d, so commands acknowledged up to %d are lost\n%s", n.id, at, acked, d.describeAll())
			}
			if o := d.outcome(n.send(100)[0]); o.Err == nil {
				return o.Position, true
			}
		}
		if len(d.live()) == 0 {
			break
		}
	}
	return 0, false
}

// mustExplainHalt fails unless a damaged replica reports why the group does not serve.
func (d *damageRun) mustExplainHalt() {
	d.t.Helper()
	for n := range d.damaged {
		if text := d.problem(n); text != "" {
			d.mustExplain(n, text)
			return
		}
	}
	d.t.Errorf("the group does not serve, and no replica reports why\n%s", d.describeAll())
}

// awaitRecovered waits until a replica's host has received everything. If the replica was
// damaged, it may instead report why it cannot catch up.
func (d *damageRun) awaitRecovered(n *member, last engine.Position) {
	d.t.Helper()
	if n.e == nil {
		return
	}
	told := func() bool { return n.host.at() >= last }
	d.until(string(n.id)+" has caught up, or reports why it cannot", func() bool {
		d.reopenStopped()
		return told() || d.damaged[n] != "" && n.e.Status().Err != nil
	})
	if !told() {
		d.mustExplain(n, d.problem(n))
	}
}

// audit compares everything that a replica returns with the record of the group.
func (d *damageRun) audit(n *member) {
	d.t.Helper()
	d.auditHost(n)
	d.succeedsOrExplains(n, "reads its log", len(d.nodes) == 1, func() error { return d.readLog(n) })
	d.succeedsOrExplains(n, "has a snapshot", true, func() error { return d.readSnapshot(n) })
}

// succeedsOrExplains waits until f succeeds on a replica. A damaged replica may instead
// report the cause in its status or, if byError is set, in f's error.
func (d *damageRun) succeedsOrExplains(n *member, what string, byError bool, f func() error) {
	d.t.Helper()
	var err error
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if err = f(); err == nil {
			return
		}
		if s := n.e.Status(); s.Err != nil && d.damaged[n] != "" {
			d.mustExplain(n, s.Err.Error())
			return
		}
	}
	switch text := d.problem(n); {
	case text != "":
		d.mustExplain(n, text)
	case byError:
		d.mustExplain(n, err.Error())
	default:
		d.t.Errorf("%s never %s, and reports no problem: %v", n.id, what, err)
	}
}

// auditHost checks that the host received every entry, either by itself or as a part of an
// installed snapshot.
func (d *damageRun) auditHost(n *member) {
	d.t.Helper()
	n.host.mu.Lock()
	defer n.host.mu.Unlock()
	var told []engine.Position
	for _, k := range n.host.kept {
		told = append(told, k.entry.Position)
	}
	for _, p := range d.record.between(1, n.host.through) {
		i, found := slices.BinarySearch(told, p)
		if found {
			continue
		}
		next := n.host.through + 1
		if i < len(told) {
			next = told[i]
		}
		if !slices.ContainsFunc(n.host.installs, func(at engine.Position) bool { return p <= at && at < next }) {
			d.t.Errorf(mark.Unsafe+"the host of %s received entries up to %d, but not the one at %d", n.id, n.host.through, p)
		}
	}
}

// readLog reads all entries that a replica's log still has.
func (d *damageRun) readLog(n *member) error {
	end := n.host.at()
	first := n.e.Status().First
	var got []engine.Position
	for from := first; from <= end; {
		entries, through, err := n.e.Entries(from, 4000)
		var gone *engine.CompactedError
		switch {
		case errors.As(err, &gone) && gone.Oldest > from:
			from, first, got = gone.Oldest, gone.Oldest, nil
			continue
		case err != nil:
			return err
		case through < from:
			return fmt.Errorf("entries from %d: complete only up to %d, but the host received %d", from, through, end)
		}
		got = n.takeEntries(from, through, entries, got)
		from = through + 1
	}
	got = slices.DeleteFunc(got, func(p engine.Position) bool { return p > end })
	if want := d.record.between(first, end); !slices.Equal(got, want) {
		d.t.Errorf(mark.Unsafe+"%s: its log has %d, expected %d", n.id, got, want)
	}
	return nil
}

// readSnapshot compares the newest snapshot with the state that the test expects at its
// position. A replica without a snapshot must have its log from the first entry, or be able
// to store a new snapshot of its host's state.
func (d *damageRun) readSnapshot(n *member) error {
	at, r, err := n.e.OpenSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) {
		if n.e.Status().First == 1 {
			return nil
		}
		ctx, cancel := context.WithTimeout(context.Background(), within)
		defer cancel()
		at = n.host.at()
		return n.e.Snapshot(ctx, at, state{at, 3000})
	}
	if err != nil {
		return err
	}
	defer r.Close()
	all, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if err := sameState(at, bytes.NewReader(all)); err != nil {
		d.t.Errorf(mark.Unsafe+"%s: it returned a wrong snapshot at %d: %v", n.id, at, err)
	}
	return nil
}
