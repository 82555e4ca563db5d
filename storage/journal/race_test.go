//go:build race

package journal_test

// fewer divides the number of rounds in exhaustive tests. The race detector needs only
// a few rounds to find races.
const fewer = 8
