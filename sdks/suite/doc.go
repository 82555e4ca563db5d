// Package suite is the test that every client must pass, in whatever language: the same cases against
// real nodes that are killed, paused and cut off, with a check of the history.
//
// Audience: authors of clients. There is nothing to import.
//
// A client takes part through a driver: a program that reads requests from its standard input, makes one
// call of its library for each, and prints the reply. driver_test.go has that protocol, and
// godriver_test.go is the model of a driver. A new language adds its driver to main_test.go. To try one:
//
//	go test ./sdks/suite -run TestDriver -driver 'node /path/to/driver.js'
//
// The drivers also carry the load of the endurance test, which begins in endurance_linux_test.go.
package suite
