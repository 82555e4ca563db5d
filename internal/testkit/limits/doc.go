// Package limits tests the table in docs/reference/limits.md. It contains only tests.
//
// Each row has a case. A case gets its figure and its error from the row, so a row that differs
// from the product fails. Read table_test.go first, then agent_test.go and bubble_test.go (the
// nodes), calls_test.go (the ways to reach them), and the cases, in one file for each part of the
// table.
package limits
