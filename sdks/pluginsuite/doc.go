// Package pluginsuite has the tests that the libraries for plugins in other languages pass alike: the contract of
// package fsm, the same answers as the queue in Go, and their guides, step by step.
//
// Audience: authors of libraries for plugins. There is nothing to import.
//
// A language takes part with its queue, a machine "ledger", and an entry in languages_test.go. For machines on SQLite,
// which Go has too, it takes part with a machine "probe" and an entry in sql_test.go.
package pluginsuite
