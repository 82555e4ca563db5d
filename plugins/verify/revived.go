package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A revived machine is killed while it executes batches. Each time, it recovers in the same way
// as on a node: a new process starts from the newest snapshot or from the machine's own disk,
// and then replays the later commands. The replay must give the same answers as before.
type revived struct {
	fsm.Machine // the machine in the current process
	processes   *processes
	pid         int
	reference   *recorder // executes each batch first, and is never killed
	dir         string
	durable     bool

	// The numbers of the commands at which to kill the process, and at which to take a
	// snapshot, in order.
	kills, snapshots []uint64

	last     []byte // the last snapshot, nil for none
	info     fsm.SnapshotInfo
	since    []fsm.Batch
	answered [][]fsm.Result // results of the batches in the field "since"
}

// revive returns a machine that is killed at two random commands while it executes n commands.
// If both commands are in the same batch, the machine is killed only once.
func (p *processes) revive(ctx context.Context, reference *recorder, n int, seed uint64) (fsm.Machine, error) {
	m, err := p.start(ctx, placeB)
	if err != nil {
		return nil, err
	}
	random := rand.New(rand.NewPCG(seed, uint64(n)))
	draw := func(count int) []uint64 {
		all := make([]uint64, count)
		for i := range all {
			all[i] = 1 + random.Uint64N(uint64(n))
		}
		slices.Sort(all)
		return all
	}
	return &revived{Machine: m, processes: p, reference: reference, kills: draw(2), snapshots: draw(3)}, nil
}

// Open implements fsm.Machine.
func (r *revived) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := r.Machine.Open(ctx)
	if err != nil {
		return o, err
	}
	r.pid, r.info.Name, r.info.Version = o.Process.PID, o.Name, o.Version
	r.dir, r.durable = fsm.Dir(ctx), o.Capabilities.Durable
	if r.durable {
		r.snapshots = nil // a durable machine recovers from its own disk
	}
	o.Lost, o.Process = nil, nil // the caller must not notice that processes end
	return o, nil
}

// Apply implements fsm.Machine.
func (r *revived) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	var reached uint64 // stays 0 in a tick
	if len(b.Entries) > 0 {
		reached = b.Entries[len(b.Entries)-1].Index
	}
	stored := false // b is on the machine's disk, but its answers were lost with the process
	if due(&r.kills, reached) {
		var err error
		if stored, err = r.crash(ctx, b); err != nil {
			return err
		}
	}
	if stored {
		copy(results, script.Copied(r.reference.results[string(b.Host)]))
	} else if err := r.Machine.Apply(ctx, b, results); err != nil {
		return err
	}
	r.since = append(r.since, copied(b))
	r.answered = append(r.answered, script.Copied(results))
	if due(&r.snapshots, reached) {
		return r.snapshot(ctx, reached, b.Time)
	}
	return nil
}

// due removes all numbers up to "reached" from a sorted list. It reports whether it has removed
// a number.
func due(numbers *[]uint64, reached uint64) bool {
	had := len(*numbers)
	for len(*numbers) > 0 && (*numbers)[0] <= reached {
		*numbers = (*numbers)[1:]
	}
	return len(*numbers) < had
}

// crash kills the process while it executes b. Then it recovers the machine to the
// state before b, or after b if b is stored on the machine's own disk.
func (r *revived) crash(ctx context.Context, b fsm.Batch) (stored bool, err error) {
	killed := make(chan error, 1)
	go func() { killed <- offspring.Signal(r.pid, os.Kill) }()
	// The batch may succeed or fail, depending on when the process ends.
	_ = r.Machine.Apply(ctx, b, resultsFor(b))
	if err := <-killed; err != nil {
		return false, noVerdict(fmt.Errorf("kill the process: %w", err))
	}
	_ = r.Machine.Close() // the process was killed, so an error is expected
	if err := nextSecond(ctx); err != nil {
		return false, err
	}
	m, err := r.processes.start(ctx, placeA)
	if err != nil {
		return false, fmt.Errorf("restart after a kill: %w", err)
	}
	r.Machine = m
	o, err := r.Open(fsm.WithDir(ctx, r.dir))
	if err != nil {
		return false, fmt.Errorf("open after a kill: %w", err)
	}
	if r.last != nil {
		if err := r.Restore(ctx, r.info, bytes.NewReader(r.last)); err != nil {
			return false, fmt.Errorf("restore after a kill: %w", err)
		}
	}
	if r.durable && bytes.Equal(o.Host, b.Host) {
		return true, nil
	}
	from, err := r.reached(o.Host)
	if err != nil {
		return false, err
	}
	return false, r.replay(ctx, from)
}

// reached returns how many of the batches in r.since a durable machine has stored on its disk.
// host is the Host value that the machine's Open returned.
func (r *revived) reached(host []byte) (int, error) {
	if !r.durable || len(host) == 0 {
		return 0, nil
	}
	i := slices.IndexFunc(r.since, func(b fsm.Batch) bool { return bytes.Equal(b.Host, host) })
	if i < 0 {
		return 0, fmt.Errorf("open after a kill returned the Host bytes %q, which no batch had", host)
	}
	return i + 1, nil
}

// A recorder stores the results of its batches.
type recorder struct {
	fsm.Machine
	results map[string][]fsm.Result // by Batch.Host
}

// Apply implements fsm.Machine.
func (w *recorder) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := w.Machine.Apply(ctx, b, results)
	w.results[string(b.Host)] = script.Copied(results)
	return err
}

// nextSecond waits until the next full second. So even a machine that reads the clock in whole
// seconds gets a different time than before.
func nextSecond(ctx context.Context) error {
	now := time.Now()
	notify.Sleep(ctx, now.Truncate(time.Second).Add(time.Second).Sub(now))
	return ctx.Err()
}

func (r *revived) replay(ctx context.Context, from int) error {
	for i, b := range r.since {
		if i < from {
			continue
		}
		results := resultsFor(b)
		if err := r.Machine.Apply(ctx, copied(b), results); err != nil {
			return fmt.Errorf("replay after a kill: %w", err)
		}
		if err := fsmtest.SameResults(b.Entries, r.answered[i], results); err != nil {
			return fmt.Errorf("replay after a kill: %w", err)
		}
	}
	return nil
}

func (r *revived) snapshot(ctx context.Context, index uint64, time int64) error {
	s, err := r.Snapshot(ctx)
	if errors.Is(err, fsm.ErrUnsupported) {
		return nil // without snapshots, all commands are replayed
	}
	if err != nil {
		return err
	}
	defer s.Release()
	var b bytes.Buffer
	if _, err := s.WriteTo(&b); err != nil {
		return err
	}
	r.last, r.since, r.answered = b.Bytes(), nil, nil
	r.info.Index, r.info.Time, r.info.Size = index, time, int64(b.Len())
	return nil
}

// copied returns a copy of b. The caller reuses b's memory after Apply.
func copied(b fsm.Batch) fsm.Batch {
	b.Host, b.Notices = bytes.Clone(b.Host), slices.Clone(b.Notices)
	b.Entries = slices.Clone(b.Entries)
	for i := range b.Entries {
		b.Entries[i].Data = bytes.Clone(b.Entries[i].Data)
	}
	return b
}
