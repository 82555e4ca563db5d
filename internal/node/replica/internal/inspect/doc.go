// Package inspect shows a replica's state machine to operators: its state (state.go), the rows of an SQL statement
// (select.go), its recent commands and waiting calls (activity.go), and example requests (examples.go).
//
// Inspection changes nothing, and is throttled, so that it cannot starve commands. Clients' queries do not come here.
// Package internal/machine/outline decodes a captured state, and package recorder collects the results of commands.
//
// Read inspector.go first.
package inspect
