package codec

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// A Successor is the machine to which an upgrade or a decision changes a group, and the terms on which that
// machine gets the state. It ends their entries:
//
//	seed      only from level.Seeds on, and only if there is one: 1 byte seedMark, 32 bytes Seed
//	basis     only from level.TriedOn on, and only in an upgrade:
//	          1 byte basisMark, 16 bytes History, Machine with its length
//	terms     only from level.UpgradeTerms on, and only if there are any:
//	          1 byte termsMark, 1 byte Replays, uvarint After, uvarint AcceptFrom,
//	          uvarint number of DropFields, and each with its length
//	          the machine's name, to the end
type Successor struct {
	Machine    string   // as in GroupSpec.Machine
	DropFields []string // see fsm.Handover
	// If Replays is true, the machine gets the state at the position After, and executes the log from there.
	Replays    bool
	After      engine.Position
	AcceptFrom uint64   // see service.UpgradeOptions
	TriedOn    *Basis   // nil if the entry does not say
	Seed       fsm.Seed // see statefile.ActiveMachine
}

// A Basis is the state on which a successor was tried: that of one machine, in one history.
type Basis struct {
	Machine string      // as in statefile.ActiveMachine
	History engine.UUID // as users see it
}

// These begin no machine's name.
const (
	termsMark = 0
	basisMark = 1
	seedMark  = 2
)

// Append appends the successor.
func (s Successor) Append(b []byte) []byte {
	if !s.Seed.IsZero() {
		b = append(append(b, seedMark), s.Seed[:]...)
	}
	if on := s.TriedOn; on != nil {
		b = AppendBytes(append(append(b, basisMark), on.History[:]...), []byte(on.Machine))
	}
	if s.Replays || len(s.DropFields) > 0 {
		b = append(b, termsMark, BoolByte(s.Replays))
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(s.After)), s.AcceptFrom)
		b = binary.AppendUvarint(b, uint64(len(s.DropFields)))
		for _, field := range s.DropFields {
			b = AppendBytes(b, []byte(field))
		}
	}
	return append(b, s.Machine...)
}

// Successor reads what Successor.Append wrote, which is all the rest.
func (d *Decoder) Successor() (s Successor) {
	if len(d.Rest) > 0 && d.Rest[0] == seedMark {
		d.Byte()
		s.Seed = d.Seed()
	}
	if len(d.Rest) > 0 && d.Rest[0] == basisMark {
		d.Byte()
		s.TriedOn = new(Basis)
		copy(s.TriedOn.History[:], d.Take(len(s.TriedOn.History)))
		s.TriedOn.Machine = string(d.Bytes())
	}
	if len(d.Rest) > 0 && d.Rest[0] == termsMark {
		d.Byte()
		s.Replays, s.After, s.AcceptFrom = d.Byte() == 1, engine.Position(d.Uvarint()), d.Uvarint()
		for range d.Count(1) {
			s.DropFields = append(s.DropFields, string(d.Bytes()))
		}
	}
	s.Machine = string(d.Take(len(d.Rest)))
	return s
}

// Seed reads the bytes of a seed.
func (d *Decoder) Seed() (s fsm.Seed) {
	copy(s[:], d.Take(len(s)))
	return s
}
