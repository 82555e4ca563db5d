package fsm

import (
	"bufio"
	"bytes"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
)

// Snapshots for states held in Go values. Each Snapshot… function has a Restore…
// function, which reads the snapshot to its end and builds a new state.

// SnapshotJSON captures a state as JSON. The state may change as soon as SnapshotJSON returns.
// Until then this replica executes nothing: some seconds for a gigabyte. Use [SnapshotPairs] for a large state.
// A value that JSON lacks, such as NaN, gives [ErrUnsavable]. So does a state that is nested more than 10,000 levels deep.
func SnapshotJSON(state any) (Snapshot, error) {
	b, err := json.Marshal(state)
	if err == nil {
		err = checkDepth(b)
	}
	if err != nil {
		return nil, fmt.Errorf("%w as JSON: %w", ErrUnsavable, err)
	}
	return captured{bytes.NewReader(b)}, nil
}

// depthMax is the deepest nesting that encoding/json reads. It writes any.
const depthMax = 10_000

// checkDepth takes the output of json.Marshal. It is much faster than json.Valid.
func checkDepth(text []byte) error {
	for i, depth := 0, 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			if depth++; depth > depthMax {
				return fmt.Errorf("it is nested more than %d levels deep, and could not be restored: use a slice in place of a linked list", depthMax)
			}
		case '}', ']':
			depth--
		}
	}
	return nil
}

// RestoreJSON reads what [SnapshotJSON] wrote.
func RestoreJSON[T any](r io.Reader) (T, error) {
	var state T
	d := json.NewDecoder(r)
	if err := d.Decode(&state); err != nil {
		return state, notState("JSON", err)
	}
	_, err := d.Token()
	return state, atEnd("JSON", err)
}

// SnapshotGob is like [SnapshotJSON], in the format of encoding/gob. A gob snapshot is
// smaller, and faster to write, if much of the state is []byte. It writes the entries of a
// map in a random order, so equal states do not give equal bytes: with a map, leave
// [Capabilities].CanonicalSnapshots unset.
func SnapshotGob(state any) (Snapshot, error) {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(state); err != nil {
		return nil, fmt.Errorf("%w as gob: %w", ErrUnsavable, err)
	}
	return captured{bytes.NewReader(b.Bytes())}, nil
}

// RestoreGob reads what [SnapshotGob] wrote.
func RestoreGob[T any](r io.Reader) (T, error) {
	var state T
	in := bufio.NewReader(r)
	if err := gob.NewDecoder(in).Decode(&state); err != nil {
		return state, notState("gob", err)
	}
	_, err := in.ReadByte()
	return state, atEnd("gob", err)
}

// captured is a snapshot that is already encoded.
type captured struct{ *bytes.Reader }

func (captured) Release() {}

// SnapshotPairs writes a large state one key-value pair at a time, while later commands
// run. It never encodes the whole state in memory. The pairs must come from a copy that does not change,
// and in the same order for equal states:
//
//	return fsm.SnapshotPairs(fsm.Sorted(maps.Clone(m.accounts))), nil
func SnapshotPairs[K, V any](pairs iter.Seq2[K, V]) Snapshot { return stream[K, V](pairs) }

type stream[K, V any] iter.Seq2[K, V]

type pair[K, V any] struct {
	Key   K `json:"k"`
	Value V `json:"v"`
}

// WriteTo writes each pair as one line of JSON.
func (s stream[K, V]) WriteTo(w io.Writer) (int64, error) {
	out := counter{w: w}
	lines := bufio.NewWriterSize(&out, 64<<10)
	var line bytes.Buffer
	enc := json.NewEncoder(&line)
	for k, v := range s {
		err := enc.Encode(pair[K, V]{k, v})
		if err == nil {
			err = checkDepth(line.Bytes())
		}
		if err == nil {
			_, err = line.WriteTo(lines)
		}
		if err != nil {
			return out.n, fmt.Errorf("write %v: %w", k, err)
		}
	}
	err := lines.Flush()
	return out.n, err
}

func (stream[K, V]) Release() {}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	return n, err
}

// RestorePairs reads the output of [SnapshotPairs] and passes each pair to the given function.
// It stops at the first error.
func RestorePairs[K, V any](r io.Reader, put func(K, V) error) error {
	d := json.NewDecoder(r)
	for {
		var p pair[K, V]
		if err := d.Decode(&p); err != nil {
			return atEnd("pairs", err)
		}
		if err := put(p.Key, p.Value); err != nil {
			return err
		}
	}
}

// atEnd checks the error of a read after the last value: it must be io.EOF.
func atEnd(format string, err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case err == nil:
		err = errors.New("there is more data after its end")
	}
	return notState(format, err)
}

func notState(format string, err error) error {
	return fmt.Errorf("the snapshot is not a state in %s format: %w", format, err)
}
