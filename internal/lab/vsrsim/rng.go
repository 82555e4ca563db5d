package vsrsim

import (
	"hash/fnv"
	"math"
	"math/bits"
	"math/rand/v2"
)

// rng is a random generator. Each kind of random decision has its own generator, derived from the
// seed and a name. So a new kind of decision does not change what happens with an old seed.
type rng struct{ pcg rand.PCG }

func newRNG(seed uint64, name string) *rng {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name))
	return &rng{*rand.NewPCG(seed, h.Sum64())}
}

func (d *rng) word() uint64 { return d.pcg.Uint64() }

// below returns a number in [0, n).
func (d *rng) below(n uint64) uint64 {
	hi, _ := bits.Mul64(d.pcg.Uint64(), n)
	return hi
}

// pick returns an index in [0, n).
func (d *rng) pick(n int) int { return int(d.below(uint64(n))) }

// within returns a number in [lo, hi].
func (d *rng) within(lo, hi int) int { return lo + d.pick(hi-lo+1) }

func (d *rng) unit() float64 { return float64(d.pcg.Uint64()>>11) / (1 << 53) }

func (d *rng) between(lo, hi float64) float64 { return lo + (hi-lo)*d.unit() }

// chance returns true with probability p. If p is 0, it leaves the generator
// unchanged.
func (d *rng) chance(p float64) bool { return p > 0 && d.unit() < p }

// spread returns an exponentially distributed number with this mean, from a table of
// quantiles.
func (d *rng) spread(mean uint64) uint64 { return uint64(quantiles[d.below(1024)] * float64(mean)) }

var quantiles = func() (q [1024]float64) {
	for i := range q {
		q[i] = -math.Log(1 - (float64(i)+0.5)/1024)
	}
	return q
}()
