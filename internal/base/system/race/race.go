//go:build race

package race

// Enabled reports whether the race detector is on.
const Enabled = true

// Fewer divides the number of repetitions in randomised tests.
const Fewer = 4
