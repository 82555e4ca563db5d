//go:build !unix

package datadir

// giveToOwnerOf does nothing: new files inherit their permissions from the data directory.
func giveToOwnerOf(string, string) error { return nil }
