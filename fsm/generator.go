package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"math/rand/v2"
)

// A Generator makes identifiers and random numbers that are equal on all replicas. Each call gives a new value. None is
// secret: they follow from the command's number and time. A Generator is not safe for concurrent use.
//
// [Typed], typed.Context and sqlite.Tx have its methods. Any other machine makes one Generator for each command or tick.
type Generator struct {
	index    uint64
	time     int64
	ids      uint64 // how many it has made
	timerKey string
	timerAt  int64
	random   *rand.Rand
}

// NewGenerator returns the generator of a command, and of the timers that fire before it. For a tick, set only e.Time.
func NewGenerator(e Entry) *Generator { return &Generator{index: e.Index, time: e.Time} }

// EnterTimer must be called before each timer fires. It tells apart ticks that have the same time.
func (g *Generator) EnterTimer(key string, at int64) { g.timerKey, g.timerAt = key, at }

// NewID returns a new UUID of version 7. It has the group's time, to a quarter of a microsecond, and 62 pseudorandom bits.
func (g *Generator) NewID() string {
	g.ids++
	sum := g.hash(g.ids)
	return uuidOf(g.time, binary.BigEndian.Uint64(sum[:]))
}

// Random returns the random numbers. A further call continues their sequence.
func (g *Generator) Random() *rand.Rand {
	if g.random == nil {
		g.random = rand.New(rand.NewChaCha8(g.hash(0)))
	}
	return g.random
}

// hash reaches the state, so it must never change. Python and TypeScript compute the same.
func (g *Generator) hash(count uint64) [sha256.Size]byte {
	b := make([]byte, 0, 128)
	for _, n := range []uint64{g.index, uint64(g.time), count, uint64(g.timerAt)} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return sha256.Sum256(append(b, g.timerKey...))
}
