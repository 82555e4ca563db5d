package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// A program usually gets the time, unique identifiers, random numbers and the order of a map from
// its host. These values would differ between replicas. This file and generator.go replace them
// with values that are equal on all replicas.

// Drift lists what can make the replicas of one machine differ. 'diarchy plugin verify'
// looks for these causes. If the replicas of a group differ, the group's error contains
// this list.
const Drift = "the clock, the time zone, the locale, the environment, the working directory, the host's name, the number of processors, " +
	"the network, files of the host, chance (random numbers, the order of maps, goroutines), floating point, state that no snapshot has, " +
	"a statement without ORDER BY"

// When returns Time as a time.Time, in UTC. Use it instead of time.Now.
func (e Entry) When() time.Time { return time.Unix(0, e.Time).UTC() }

// ID returns a UUID (version 7) for an object that the command creates. It is equal on
// every replica and unique within the group, and IDs sort in the order of the commands.
// A restore that corrects the time (see Time) begins that order again.
// Two groups produce the same ID only for commands with the same number, received
// within the same quarter of a microsecond.
//
// Deprecated: a second call returns the same ID. Use NewID of [Typed], typed.Context, sqlite.Tx or a [Generator].
// Its values are different, so change over in a new version of the machine.
func (e Entry) ID() string { return uuidOf(e.Time, e.Index) }

// uuidOf uses the lowest 62 of the given bits.
func uuidOf(at int64, bits uint64) string {
	const millisecond = int64(time.Millisecond)
	fraction := uint64(at%millisecond) << 12 / uint64(millisecond)
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(at/millisecond)<<16|7<<12|fraction)
	binary.BigEndian.PutUint64(b[8:], 2<<62|bits&(1<<62-1))
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// Rand returns a random number generator. It gives the same numbers on every replica and
// different numbers for each command. Call it only once per command: each call starts the
// sequence again. The numbers are not secret: they follow from the command's number and time.
//
// Deprecated: use Random of [Typed], typed.Context, sqlite.Tx or a [Generator], which continues the sequence.
// Its values are different, so change over in a new version of the machine.
func (e Entry) Rand() *rand.Rand {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], e.Index)
	binary.LittleEndian.PutUint64(seed[8:], uint64(e.Time))
	return rand.New(rand.NewChaCha8(seed))
}

// Sorted iterates over a map in the order of its keys. A plain range would have a
// different order on each replica. The map must not change during the iteration.
func Sorted[K cmp.Ordered, V any](m map[K]V) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for _, k := range slices.Sorted(maps.Keys(m)) {
			if !yield(k, m[k]) {
				return
			}
		}
	}
}
