//go:build !race

package journal_test

const fewer = 1
