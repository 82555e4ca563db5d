// Package embedding has the black-box tests and benchmarks of the root package, which embeds a node in a Go program.
// They run in the module's root directory.
package embedding
