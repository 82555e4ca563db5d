package codec

import "github.com/diarchy/diarchy/framework/engine"

// A Restore is an entry that makes a staged payload the group's state. Its body is:
//
//	32 bytes Hash, 16 bytes History
//	only in a ControlRestoreTried: 1 byte OnlyEmpty, and TriedOn to the end
//	only in a ControlRevert: Machine with its length, and TriedOn to the end
type Restore struct {
	Hash      [32]byte
	History   engine.UUID // the new one
	OnlyEmpty bool        // it is refused if the group has executed a command
	// TriedOn is the machine that has loaded the payload, as in statefile.ActiveMachine. The restore is refused
	// if the group runs another. It is nil below level.TriedOn.
	TriedOn *string
	// Machine is set in a revert: it takes over with the payload. TriedOn is then the machine that it replaces.
	Machine string
}

// Restores reports whether an entry of this kind is a Restore.
func (c Control) Restores() bool {
	return c == ControlRestore || c == ControlRestoreEmpty || c == ControlRestoreTried || c == ControlRevert
}

// Encode returns the control entry, with its kind.
func (r Restore) Encode() []byte {
	b := append(append([]byte{byte(ControlRestore)}, r.Hash[:]...), r.History[:]...)
	switch {
	case r.Machine != "":
		b[0] = byte(ControlRevert)
		b = append(AppendBytes(b, []byte(r.Machine)), *r.TriedOn...)
	case r.TriedOn != nil:
		b[0] = byte(ControlRestoreTried)
		b = append(append(b, BoolByte(r.OnlyEmpty)), *r.TriedOn...)
	case r.OnlyEmpty:
		b[0] = byte(ControlRestoreEmpty)
	}
	return b
}

// Restore reads the body of an entry of the given kind.
func (d *Decoder) Restore(kind Control) (r Restore) {
	copy(r.Hash[:], d.Take(len(r.Hash)))
	copy(r.History[:], d.Take(len(r.History)))
	r.OnlyEmpty = kind == ControlRestoreEmpty
	switch kind {
	case ControlRestoreTried:
		r.OnlyEmpty = d.Byte() == 1
	case ControlRevert:
		r.Machine = string(d.Bytes())
	default:
		return r
	}
	r.TriedOn = new(string(d.Take(len(d.Rest))))
	return r
}

// RestoredBy returns the hash of the payload that an entry restores.
func RestoredBy(e *engine.Entry) (hash [32]byte, restores bool) {
	kind, d := ControlOf(e)
	copy(hash[:], d.Take(len(hash)))
	return hash, kind.Restores()
}
