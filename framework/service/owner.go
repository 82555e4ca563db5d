package service

import (
	"crypto/sha256"
	"encoding/binary"
)

// Owner stands for the name of a caller who opens sessions. Another Owner can neither use nor close
// them. The zero Owner is a caller whom nobody checks, such as a client of a node without tokens. It
// may use every session, and everybody may use the sessions that it opens. Sessions that were opened
// below feature level 3 have the zero Owner too.
type Owner uint64

// OwnerOf returns the Owner for a name, which is never zero. Logs and snapshots contain the result, so
// this function must never change. Only administrators choose names, so 63 bits keep them apart.
func OwnerOf(name string) Owner {
	sum := sha256.Sum256([]byte(name))
	return Owner(binary.LittleEndian.Uint64(sum[:]) | 1<<63)
}
