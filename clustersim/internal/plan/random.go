package plan

import (
	"hash/fnv"
	"math"
	"math/rand/v2"
)

// Rand returns the random numbers that a seed has for one purpose.
func Rand(seed uint64, purpose string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(purpose))
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

// Between returns a number from least to most. All are equally likely.
func Between[T ~int | ~int64](r *rand.Rand, least, most T) T {
	return least + T(r.Int64N(int64(most-least)+1))
}

// Spread returns a number from least to most. Each order of magnitude is equally likely.
func Spread[T ~int | ~int64](r *rand.Rand, least, most T) T {
	if least <= 0 {
		return Between(r, least, most)
	}
	return T(math.Round(float64(least) * math.Pow(float64(most)/float64(least), r.Float64())))
}

// OneOf returns one of the values.
func OneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }
