//go:build !race

package race

// Enabled reports whether the race detector is on.
const Enabled = false

// Fewer divides the number of repetitions in randomised tests.
const Fewer = 1
