package fsm

import (
	"crypto/sha256"
	"crypto/sha3"
	"encoding/binary"
	"math/rand/v2"
)

// A Seed is a group's secret, from which a [Generator] derives its values. The zero Seed stands for none.
// A machine must not store or show it.
type Seed [32]byte

// IsZero reports whether there is no seed.
func (s Seed) IsZero() bool { return s == Seed{} }

// Generator returns the generator of a command, and of the timers that fire before it. For a tick, set only e.Time.
func (s Seed) Generator(e Entry) *Generator { return &Generator{seed: s, index: e.Index, time: e.Time} }

// A Generator makes identifiers and random numbers that are equal on all replicas. Each call gives a new value. With a
// [Seed], no value can be computed from the others. Without one, they follow from the command's number and time.
// A Generator is not safe for concurrent use.
//
// [Typed], typed.Context and sqlite.Tx have its methods. Any other machine makes one Generator for each command or tick,
// from Batch.Seed.
type Generator struct {
	seed     Seed
	index    uint64
	time     int64
	ids      uint64 // how many it has made
	timerKey string
	timerAt  int64
	random   *rand.Rand
}

// NewGenerator is [Seed.Generator] without a seed, so anybody can compute its values.
func NewGenerator(e Entry) *Generator { return Seed{}.Generator(e) }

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
	switch {
	case g.random != nil:
	case g.seed.IsZero():
		g.random = rand.New(rand.NewChaCha8(g.hash(0)))
	default:
		g.random = rand.New(&seededSource{key: appendNumbers(g.seed[:], g.index, uint64(g.time))})
	}
	return g.random
}

// hash reaches the state, so it must never change. Python and TypeScript compute the same.
func (g *Generator) hash(count uint64) [sha256.Size]byte {
	b := make([]byte, 0, 128)
	if !g.seed.IsZero() {
		b = append(b, g.seed[:]...)
	}
	b = appendNumbers(b, g.index, uint64(g.time), count, uint64(g.timerAt))
	return sha256.Sum256(append(b, g.timerKey...))
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return b
}

// A seededSource is the source of random numbers with a seed. Its blocks are SHAKE256 of the key and the block's number, which
// the standard libraries of Python and Node have too. It reaches the state, so it must never change.
type seededSource struct {
	key    []byte
	blocks uint64 // how many it has made
	rest   []byte // of the last block
}

const sourceBlockBytes = 512

// Uint64 implements rand.Source.
func (s *seededSource) Uint64() uint64 {
	if len(s.rest) == 0 {
		s.rest = sha3.SumSHAKE256(appendNumbers(s.key, s.blocks), sourceBlockBytes)
		s.blocks++
	}
	word := binary.LittleEndian.Uint64(s.rest)
	s.rest = s.rest[8:]
	return word
}
