package wire

import (
	"bytes"
	"io"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// pieces is a connection whose bytes arrive in pieces of random lengths.
type pieces struct {
	t       *testing.T
	rng     *rand.Rand
	frames  [][]byte // not read yet
	reading bool     // ReadEach runs
	calls   int      // of ReadEach's function
}

func (c *pieces) Read(p []byte) (int, error) {
	if c.reading {
		c.t.Fatal("Read is called during ReadEach, and would wait forever")
	}
	return c.next(p)
}

// next returns some whole frames, or ends within a frame.
func (c *pieces) next(p []byte) (n int, err error) {
	if len(c.frames) == 0 {
		return 0, io.EOF
	}
	if c.rng.IntN(4) == 0 {
		p = p[:1+c.rng.IntN(min(len(p), 300))]
	}
	for more := true; more && n < len(p) && len(c.frames) > 0; more = c.rng.IntN(2) == 0 {
		k := copy(p[n:], c.frames[0])
		if n, c.frames[0] = n+k, c.frames[0][k:]; len(c.frames[0]) == 0 {
			c.frames = c.frames[1:]
		}
	}
	return n, nil
}

func (c *pieces) ReadEach(buf []byte, got func(n int) bool) error {
	c.reading = true
	defer func() { c.reading = false }()
	for {
		n, err := c.next(buf)
		if c.calls++; err != nil || !got(n) {
			return err
		}
	}
}

// TestEachIsLikeNext: Each returns the same items and the same error as a loop of Next calls, however
// the bytes arrive, also if they are damaged or end early.
func TestEachIsLikeNext(t *testing.T) {
	limits, calls := Limits{Control: 1 << 20, Bodies: 1 << 20}, 0
	for seed := range uint64(300) {
		g, c := newGenerator(seed), &pieces{t: t, rng: rand.New(rand.NewPCG(seed, 2))}
		for i := range 20 {
			c.frames = append(c.frames, frame(t, Item{Group: groupA, Message: g.message([]int{10, 300, 2 * readAhead, 2 * sourceSize}[i%4])}))
		}
		switch last := &c.frames[len(c.frames)-1]; seed % 3 {
		case 1:
			*last = (*last)[:1+c.rng.IntN(len(*last)-1)]
		case 2:
			(*last)[c.rng.IntN(len(*last))] ^= 1
		}
		var want, got []Item
		r, wantErr := NewReader(bytes.NewReader(bytes.Join(c.frames, nil)), limits), error(nil)
		for wantErr == nil {
			var items []Item
			items, wantErr = r.Next(seeds)
			want = append(want, items...)
		}
		err := NewReader(c, limits).Each(c, seeds, func(items []Item) { got = append(got, items...) })
		if len(want) < 19 || !reflect.DeepEqual(got, want) || err.Error() != wantErr.Error() {
			t.Fatalf("seed %d: %d items and %v; want %d and %v", seed, len(got), err, len(want), wantErr)
		}
		calls += c.calls
	}
	if calls < 1000 {
		t.Errorf("only %d pieces came through ReadEach", calls)
	}
}

// onePiece is a connection whose bytes have all arrived.
type onePiece struct {
	*bytes.Reader
	reads int
}

func (c *onePiece) Read(p []byte) (int, error) {
	c.reads++
	return c.Reader.Read(p)
}

func (c *onePiece) ReadEach(buf []byte, got func(n int) bool) error {
	for {
		if n, err := c.Read(buf); err != nil || !got(n) {
			return err
		}
	}
}

// TestEachReadsABatchAtOnce: a frame that fits into the buffer needs one read.
func TestEachReadsABatchAtOnce(t *testing.T) {
	chunk := &vsr.Message{Kind: vsr.Chunk, Data: make([]byte, sourceSize-1000)}
	c := &onePiece{Reader: bytes.NewReader(frame(t, Item{Group: groupA, Message: chunk}))}
	reads := 0
	err := NewReader(c, Limits{Control: 1 << 20, Bodies: 1 << 20}).Each(c, seeds, func([]Item) { reads = c.reads })
	if reads != 1 || err != io.EOF {
		t.Errorf("%d reads and %v; want one read and the end", reads, err)
	}
}
