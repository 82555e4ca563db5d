//go:build !unix

package framework

// giveToOwnerOf does nothing: new files inherit their permissions from the data directory.
func giveToOwnerOf(string, string) error { return nil }
