// Package model has only tests. They run the switch of engines, as docs/internals/engine-switch.md describes it, on an
// abstract group, and show that each of its rules is needed. The model shares no code with the product.
//
// consensus_test.go has the engine of one era, replica_test.go what package eras and the applier do, and
// switch_test.go the steps of the nodes and the catalogue. members_test.go adds those for engines with fixed members.
// search_test.go takes these steps in random orders:
//
//	go test ./internal/node/eras/model -runs 100000
package model
