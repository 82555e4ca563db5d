package fsmtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/crowd"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A subject is one machine under test. Its methods call the machine as a host would.
type subject struct {
	rig    *rig
	m      fsm.Machine
	opened fsm.Opened
	index  uint64 // index of the last command
	time   int64  // the group's time
	crowd  crowd.Crowd
	closed bool

	// overwrites makes applyBatch overwrite the host's bytes after each Apply. A
	// machine that kept a reference to these bytes then shows a fault.
	overwrites bool
	// standing and ledger, if set, examine the results of each Apply.
	standing *standing
	ledger   *script.Ledger
	// waiting, if set, follows the calls.
	waiting *fsm.Calls
}

// call calls one method with a timeout and turns a panic into an error.
func (s *subject) call(name string, f func(context.Context) error) error {
	err := script.Call(s.rig.ctx, name, s.rig.o.Timeout, f)
	if err == nil || errors.Is(err, script.ErrHung) {
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (s *subject) close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	return s.call("Close", func(context.Context) error { return s.m.Close() })
}

// hostBytes returns Batch.Host for the command with the given index.
func hostBytes(index uint64) []byte { return fmt.Appendf(nil, "host %d", index) }

// restoredHost returns SnapshotInfo.Host for a snapshot at the given index.
func restoredHost(index uint64) []byte { return fmt.Appendf(nil, "restored %d", index) }

// apply applies entries, and returns a copy of the results. The entries are one batch, unless the crowd
// puts notices between them.
func (s *subject) apply(entries []fsm.Entry) ([]answer, error) {
	var all []answer
	var notices []fsm.Notice
	var noticed []fsm.Output
	err := s.crowd.Run(entries, s.time, func(b fsm.Batch) ([]fsm.Result, error) {
		results, err := s.applyBatch(b)
		if err != nil {
			return nil, err
		}
		answers := copied(results)
		if len(b.Entries) == 0 {
			notices, noticed = b.Notices, answers[0].out
			return results, nil
		}
		for i, e := range b.Entries {
			answers[i].caller = e.Caller
		}
		answers[0].notices, answers[0].noticed = notices, noticed
		all = append(all, answers...)
		return results, nil
	})
	return all, err
}

func (s *subject) applyAll(batches [][]fsm.Entry) ([]answer, error) {
	var all []answer
	for _, b := range batches {
		answers, err := s.apply(b)
		if err != nil {
			return nil, err
		}
		all = append(all, answers...)
	}
	return all, nil
}

// lateCount is how many late timers a tick fires. It is small, so that commands and snapshots come between them.
const lateCount = 3

// tick advances the group's time.
func (s *subject) tick(time int64) (answer, error) {
	results, err := s.applyBatch(fsm.Batch{Time: time, Late: fsm.Late{Fire: lateCount}})
	if err != nil {
		return answer{}, err
	}
	return copied(results)[0], nil
}

// applyBatch gives a copy of b to the machine, and returns the machine's own results.
func (s *subject) applyBatch(b fsm.Batch) ([]fsm.Result, error) {
	own := fsm.Batch{Entries: slices.Clone(b.Entries), Time: b.Time, Notices: slices.Clone(b.Notices)}
	if s.opened.Capabilities.LateTimers {
		own.Late = fsm.Late{Wait: true, Fire: b.Late.Fire}
	}
	for i, e := range b.Entries {
		own.Entries[i].Data = bytes.Clone(e.Data)
	}
	last, what := s.index, script.ShownTick(b.Notices)
	if len(b.Entries) > 0 {
		last = b.Entries[len(b.Entries)-1].Index
		what = fmt.Sprintf("commands %d to %d", b.Entries[0].Index, last)
	}
	given := last
	if own.Host = hostBytes(last); len(b.Notices) > 0 {
		own.Host = append(own.Host, " and notices"...)
		given++ // the crowd sends them because of the next command
	}
	if given > s.rig.given.Load() { // no other goroutine can change the value in between, because a check never calls Apply concurrently
		s.rig.given.Store(given)
	}
	results := make([]fsm.Result, max(len(b.Entries), 1))
	err := s.call("Apply", func(ctx context.Context) error { return s.m.Apply(ctx, own, results) })
	if err == nil && s.overwrites {
		err = overwriteBatch(own, results)
	}
	if err == nil && s.standing != nil {
		err = s.standing.replace(what, results)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	if s.waiting != nil {
		follow(s.waiting, b, results)
	}
	if s.index, s.time = last, b.Time; s.ledger != nil {
		err = s.ledger.Add(b, results)
	}
	return results, err
}

// follow does to the waiting calls what a batch has done.
func follow(waiting *fsm.Calls, b fsm.Batch, results []fsm.Result) {
	for _, n := range b.Notices {
		waiting.Drop(n)
	}
	for i, r := range results {
		if len(b.Entries) > 0 && r.Err == fsm.Later {
			_ = waiting.Wait(b.Entries[i]) // the check "outputs" finds a call without a caller
		}
		for _, o := range r.Out {
			waiting.Remove(o.Call)
		}
	}
}

func overwriteBatch(b fsm.Batch, results []fsm.Result) error {
	before := copied(results)
	overwrite(b.Host)
	clear(b.Notices)
	for i := range b.Entries {
		overwrite(b.Entries[i].Data)
		b.Entries[i] = fsm.Entry{Index: 1 << 60, Time: -1}
	}
	for i, now := range copied(results) {
		if err := same(before[i], now, false); err != nil {
			return fmt.Errorf("result %d of the batch changed when the command's bytes were overwritten: %w", i+1, err)
		}
	}
	return nil
}

func overwrite(b []byte) {
	for i := range b {
		b[i] = 0xa5
	}
}

// ask sends a query. It returns the same answer for all application errors, because the
// texts of these errors may differ between machines.
func (s *subject) ask(data []byte, index uint64, time int64) (a answer, supported bool, err error) {
	supported = true
	err = s.call("Query", func(ctx context.Context) error {
		value, err := s.m.Query(ctx, fsm.Query{Data: bytes.Clone(data), Index: index, Time: time})
		switch {
		case err == nil:
			a.value = value
		case errors.Is(err, fsm.ErrUnsupported):
			supported = false
		case errors.Is(err, fsm.ErrLost), ctx.Err() != nil:
			return err
		default:
			a.err = "an error"
		}
		return nil
	})
	return a, supported, err
}

// capture takes a snapshot; nil if the machine does not support snapshots.
func (s *subject) capture() (snapshot fsm.Snapshot, err error) {
	err = s.call("Snapshot", func(ctx context.Context) error {
		snapshot, err = s.m.Snapshot(ctx)
		if errors.Is(err, fsm.ErrUnsupported) {
			snapshot, err = nil, nil
		} else if err == nil && snapshot == nil {
			err = errors.New("it returned neither a snapshot nor an error")
		}
		return err
	})
	return snapshot, err
}

// write writes a snapshot out and releases it.
func (s *subject) write(snapshot fsm.Snapshot, w io.Writer) error {
	out := &counter{w: w}
	n, err := s.writeTo(snapshot, out)
	if err == nil && n != out.n {
		err = fmt.Errorf("WriteTo returned %d, but wrote %d bytes", n, out.n)
	}
	return errors.Join(err, s.release(snapshot))
}

func (s *subject) writeTo(snapshot fsm.Snapshot, w io.Writer) (n int64, err error) {
	err = s.call("WriteTo", func(context.Context) (err error) {
		n, err = snapshot.WriteTo(w)
		return err
	})
	return n, err
}

func (s *subject) release(snapshot fsm.Snapshot) error {
	return s.call("Release", func(context.Context) error {
		snapshot.Release()
		return nil
	})
}

// snapshot returns the current state as bytes. It returns nil only if the machine does
// not support snapshots.
func (s *subject) snapshot() ([]byte, error) {
	snapshot, err := s.capture()
	if err != nil || snapshot == nil {
		return nil, err
	}
	b := bytes.NewBuffer([]byte{})
	if err := s.write(snapshot, b); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}

// restore restores a snapshot that another machine wrote at the given index and time, where it still is.
func (s *subject) restore(snapshot []byte, from *subject, index uint64, time int64) error {
	r := &reader{b: snapshot, most: 1000}
	info := fsm.SnapshotInfo{
		Index: index, Time: time, Name: from.opened.Name, Version: from.opened.Version,
		Size: int64(len(snapshot)), Host: restoredHost(index),
	}
	if len(snapshot)%2 == 0 {
		info.Size = -1
	}
	if err := s.restoreFrom(r, info); err != nil {
		return err
	}
	if !r.ended {
		return fmt.Errorf("restore did not read up to io.EOF: %d of %d bytes are left", len(r.b), len(snapshot))
	}
	s.index, s.time, s.crowd = index, time, from.crowd
	return nil
}

func (s *subject) restoreFrom(r io.Reader, info fsm.SnapshotInfo) error {
	return s.call("Restore", func(ctx context.Context) error { return s.m.Restore(ctx, info, r) })
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// A reader returns the bytes in b, and at most a fixed number (most) in each call. At the end
// it returns err, or io.EOF if err is nil.
type reader struct {
	b     []byte
	most  int
	err   error
	ended bool
}

func (r *reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if len(r.b) == 0 && r.err != nil {
		return 0, r.err
	}
	if len(r.b) == 0 {
		r.ended = true
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), r.most)], r.b)
	r.b = r.b[n:]
	return n, nil
}
