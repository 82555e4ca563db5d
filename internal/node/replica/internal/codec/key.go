package codec

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/service"
)

// A KeyID is the hash of an idempotency key with its owner. Even ten million keys collide with a new one only once
// in 10^22 times, and that command is then refused.
type KeyID [12]byte

// A Key is what logs and snapshots have of an idempotency key. The zero value stands for none.
type Key struct {
	ID      KeyID
	Owner   service.Owner
	Command uint64 // its hash
}

// KeyBytes is the size of an encoded Key.
const KeyBytes = len(KeyID{}) + 8 + 8

// IDOf hashes a key. It must never change, and neither must KeyOf.
func IDOf(k service.IdempotencyKey) KeyID {
	var buffer [8 + service.KeyBytesMax]byte
	sum := sha256.Sum256(append(binary.LittleEndian.AppendUint64(buffer[:0], uint64(k.Owner)), k.Name...))
	return KeyID(sum[:])
}

// KeyOf returns the Key of a command that has one. The command's hash only finds its owner's mistakes, so it need not be cryptographic.
func KeyOf(c *service.Command) Key {
	return Key{IDOf(c.Key), c.Key.Owner, xxhash.Sum64(c.Data)}
}

// Append appends the fields in their order.
func (k *Key) Append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(append(b, k.ID[:]...), uint64(k.Owner))
	return binary.LittleEndian.AppendUint64(b, k.Command)
}

// Key reads what Key.Append wrote.
func (d *Decoder) Key() (k Key) {
	copy(k.ID[:], d.Take(len(k.ID)))
	k.Owner, k.Command = service.Owner(d.Uint64()), d.Uint64()
	return k
}

// CommandBytes is what a command counts against limits.command_bytes.
func CommandBytes(c *service.Command) int {
	if c.Key.Name != "" {
		return len(c.Data) + KeyBytes
	}
	return len(c.Data)
}
