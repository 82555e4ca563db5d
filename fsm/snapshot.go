package fsm

import (
	"bufio"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

// Snapshots for states held in Go values. Each Snapshot… function has a Restore…
// function, which reads the snapshot to its end and builds a new state.

// SnapshotJSON captures a state as JSON. The state may change as soon as SnapshotJSON returns.
// Until then this replica executes nothing. Long maps and slices are only copied by then, and are encoded while later
// commands run, unless their elements contain an interface or a type with its own JSON methods, other than time.Time.
// The copies and the JSON of the rest stay in memory until they are written, so set [Opened].SnapshotCopies to 1.
// A value that JSON lacks, such as NaN, gives [ErrUnsavable]. So does a state that is nested more than 10,000 levels deep.
//
// The bytes are those of json.Marshal, except that a string keeps its invalid UTF-8, as the escapes \udc80 to \udcff.
// Read them with [RestoreJSON]: json.Unmarshal would replace these.
func SnapshotJSON(state any) (Snapshot, error) {
	s := new(captured)
	if err := exactjson.Capture(s, state, s.postpone); err != nil {
		return nil, fmt.Errorf("%w as JSON: %w", ErrUnsavable, err)
	}
	return s, nil
}

// RestoreJSON reads what [SnapshotJSON] wrote. A time.Time gets its location as in [StrictJSON].
func RestoreJSON[T any](r io.Reader) (T, error) {
	var state T
	if err := exactjson.Decode(r, &state); err != nil {
		return state, notState("JSON", err)
	}
	return state, nil
}

// SnapshotGob is like [SnapshotJSON], in the format of encoding/gob. A gob snapshot is
// smaller, and faster to write, if much of the state is []byte. It writes the entries of a
// map in a random order, so equal states do not give equal bytes: with a map, leave
// [Capabilities].CanonicalSnapshots unset.
func SnapshotGob(state any) (Snapshot, error) {
	s := new(captured)
	if err := gob.NewEncoder(s).Encode(state); err != nil {
		return nil, fmt.Errorf("%w as gob: %w", ErrUnsavable, err)
	}
	return s, nil
}

// RestoreGob reads what [SnapshotGob] wrote.
func RestoreGob[T any](r io.Reader) (T, error) {
	var state T
	in := bufio.NewReader(r)
	if err := gob.NewDecoder(in).Decode(&state); err != nil {
		return state, notState("gob", err)
	}
	exactjson.CanonicalizeTimes(&state)
	_, err := in.ReadByte()
	return state, atEnd("gob", err)
}

// captured is a snapshot that is already encoded, except for its gaps.
type captured struct {
	chunks [][]byte // all but the last are full
	size   int
	gaps   []gap
}

// A gap is a part that is still to be encoded. It comes after so many bytes of the chunks.
type gap struct {
	at    int
	write exactjson.Part
}

func (c *captured) postpone(p exactjson.Part) { c.gaps = append(c.gaps, gap{c.size, p}) }

// capturedChunkBytes is a size that Go allocates without waste. The first chunk is only as large as it must be.
const capturedChunkBytes = 32 << 10

func (c *captured) Write(data []byte) (int, error) {
	if c.chunks == nil {
		c.chunks = [][]byte{nil}
	}
	for rest := data; len(rest) > 0; {
		if len(c.chunks[len(c.chunks)-1]) == capturedChunkBytes {
			c.chunks = append(c.chunks, make([]byte, 0, capturedChunkBytes))
		}
		last := &c.chunks[len(c.chunks)-1]
		n := min(len(rest), capturedChunkBytes-len(*last))
		*last, rest = append(*last, rest[:n]...), rest[n:]
	}
	c.size += len(data)
	return len(data), nil
}

func (c *captured) WriteTo(w io.Writer) (int64, error) {
	out, from := &counter{w: w}, 0
	for _, g := range c.gaps {
		err := c.writeRange(out, from, g.at)
		if err == nil {
			err = g.write(out)
		}
		if err != nil {
			return out.n, err
		}
		from = g.at
	}
	err := c.writeRange(out, from, c.size)
	return out.n, err
}

func (c *captured) writeRange(w io.Writer, from, to int) error {
	for from < to {
		rest := c.chunks[from/capturedChunkBytes][from%capturedChunkBytes:]
		rest = rest[:min(len(rest), to-from)]
		if _, err := w.Write(rest); err != nil {
			return err
		}
		from += len(rest)
	}
	return nil
}

func (*captured) Release() {}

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
	enc := exactjson.NewEncoder(lines)
	for k, v := range s {
		err := enc.Encode(pair[K, V]{k, v})
		if err == nil {
			err = lines.WriteByte('\n')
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
	var line json.RawMessage
	for {
		if err := d.Decode(&line); err != nil {
			return atEnd("pairs", err)
		}
		var p pair[K, V]
		if err := exactjson.Unmarshal(line, &p); err != nil {
			return notState("pairs", err)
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
