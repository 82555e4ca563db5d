package enginetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/eras"
)

// send proposes commands of the given sizes, in one call.
func (n *member) send(sizes ...int) (refs []uint64) {
	batch := make([]engine.Proposal, len(sizes))
	for i, size := range sizes {
		batch[i] = n.b.record.proposal(engine.KindCommand, size)
		refs = append(refs, batch[i].Ref)
	}
	n.host.propose(n.e, batch)
	return refs
}

func (b *engineGroup) outcome(ref uint64) (o engine.Outcome) {
	b.t.Helper()
	b.until(fmt.Sprintf("an outcome of proposal %d", ref), func() (ok bool) {
		o, ok = b.record.outcome(ref)
		return ok
	})
	return o
}

// write proposes commands through the leader until all are committed, and returns the
// last position.
func (b *engineGroup) write(sizes ...int) (last engine.Position) {
	b.t.Helper()
	for end := time.Now().Add(within); len(sizes) > 0; {
		if time.Now().After(end) {
			b.t.Fatalf("not within %s: a write\n%s", within, b.describe())
		}
		var again []int
		for i, ref := range b.leader().send(sizes...) {
			if o := b.outcome(ref); o.Err != nil {
				again = append(again, sizes[i])
			} else {
				last = max(last, o.Position)
			}
		}
		sizes = again
	}
	return last
}

func times(n, size int) []int { return slices.Repeat([]int{size}, n) }

// state is the payload of a snapshot. It depends only on the position and the size, so all
// replicas store the same payload.
type state struct {
	at    engine.Position
	bytes int
}

const stateLine = "state at %d of %d bytes\n"

func (s state) reader() io.Reader {
	text := fmt.Sprintf(stateLine, s.at, s.bytes)
	return io.MultiReader(strings.NewReader(text), io.LimitReader(rand.NewChaCha8([32]byte{byte(s.at), byte(s.at >> 8), 1}), int64(s.bytes)))
}

// WriteTo writes in pieces of an unusual length.
func (s state) WriteTo(w io.Writer) (n int64, err error) {
	buf := make([]byte, 10_007)
	r := s.reader()
	for {
		k, readErr := r.Read(buf)
		m, err := w.Write(buf[:k])
		n += int64(m)
		if err != nil {
			return n, err
		}
		if readErr == io.EOF {
			return n, nil
		}
	}
}

// snapshot stores a snapshot at the position that the host has reached.
func (n *member) snapshot(bytes int) engine.Position {
	n.b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	at := n.host.at()
	if err := n.e.Snapshot(ctx, at, state{at, bytes}); err != nil {
		n.b.t.Fatalf("%s: snapshot at %d: %v", n.id, at, err)
	}
	return at
}

// checkSnapshot checks the contents of the newest snapshot, if there is one, and returns
// its position.
func (n *member) checkSnapshot() (at engine.Position) {
	n.b.t.Helper()
	at, r, err := n.e.OpenSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) || errors.Is(err, eras.ErrNoState) { // a member that has joined after a switch says the latter
		return 0
	}
	if err != nil {
		n.b.t.Errorf("%s: open snapshot: %v", n.id, err)
		return 0
	}
	defer r.Close()
	if err := sameState(at, r); err != nil {
		n.b.t.Errorf("%s: snapshot at %d: %v", n.id, at, err)
	}
	return at
}

// sameState returns an error if r does not have the payload of a snapshot at the given
// position. It uses io.Copy, which calls the reader's WriteTo if there is one. This
// detects a reader that embeds a file by mistake: the file's WriteTo bypasses the reader
// and writes other bytes.
func sameState(at engine.Position, r io.Reader) error {
	var all bytes.Buffer
	if _, err := io.Copy(&all, r); err != nil {
		return err
	}
	got := all.Bytes()
	var s state
	if _, err := fmt.Sscanf(string(got[:min(len(got), 100)]), stateLine, &s.at, &s.bytes); err != nil {
		return fmt.Errorf(mark.Unsafe+"%d bytes that are not a snapshot's payload: %v", len(got), err)
	}
	want, _ := io.ReadAll(s.reader())
	if s.at != at || !slices.Equal(got, want) {
		return fmt.Errorf(mark.Unsafe+"a snapshot stored at %d; are its bytes unchanged: %v", s.at, slices.Equal(got, want))
	}
	return nil
}

// checkEntries reads a replica's log in pieces and compares it with what the hosts
// received.
func (n *member) checkEntries() {
	n.b.t.Helper()
	end := n.host.at()
	for _, maxBytes := range []int{1, 1000, 1 << 20} {
		from := n.e.Status().First
		want := n.b.record.between(from, end)
		var got []engine.Position
		for from <= end {
			entries, through, err := n.e.Entries(from, maxBytes)
			if err != nil {
				n.b.t.Fatalf("%s: entries from %d: %v", n.id, from, err)
			}
			if through < from {
				n.b.t.Fatalf("%s: entries from %d: complete only up to %d, but hosts received %d", n.id, from, through, end)
			}
			got = n.takeEntries(from, through, entries, got)
			from = through + 1
		}
		for len(got) > 0 && got[len(got)-1] > end {
			got = got[:len(got)-1]
		}
		if !slices.Equal(got, want) {
			n.b.t.Errorf(mark.Unsafe+"%s: in pieces of %d bytes the log has %d entries, but hosts received %d", n.id, maxBytes, len(got), len(want))
		}
	}
}

// takeEntries checks one result of Entries and appends the positions of its entries to the
// given slice.
func (n *member) takeEntries(from, through engine.Position, entries []engine.Entry, got []engine.Position) []engine.Position {
	at := from - 1
	for i := range entries {
		e := &entries[i]
		if e.Position <= at || e.Position > through {
			n.b.t.Errorf(mark.Unsafe+"%s: entries from %d through %d: position %d after %d", n.id, from, through, e.Position, at)
		}
		at = e.Position
		n.b.record.entry(n.id, e)
		got = append(got, e.Position)
	}
	return got
}

// change makes a membership change at the leader, and retries until it is done.
func (b *engineGroup) change(op engine.ChangeOp, n *member) {
	b.t.Helper()
	b.until(op.String()+" "+string(n.id), func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		return b.leader().e.Change(ctx, engine.Change{Op: op, Node: n.id}, 0) == nil
	})
}
