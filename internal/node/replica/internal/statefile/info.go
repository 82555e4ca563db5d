package statefile

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/versions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Info is a group's replicated state, except for the machine's state.
type Info struct {
	Level                          int         // written only from level 2 on
	Incarnation                    uint32      // see replica.replicatedState; below level.Callers written only if it is not 0
	Quota                          codec.Quota // counts only if it has changed since the group was created; below level.Callers written only then
	Number                         uint64
	Time                           int64
	History                        engine.UUID
	MachineName, MachineVersion    string
	Active                         ActiveMachine
	Digest                         []byte // as package digests encodes them
	Sessions                       []byte
	Skipped, SkippedAt, SwitchedAt []uint64 // see replica.replicatedState
	// These are written from level.Callers on.
	NewestEvent service.EventPosition // without its history
	Calls       []byte
	// These are written only if the limits have changed, or there are keys or consumers.
	Limits    codec.Limits
	Keys      [][]byte // as keys.Table.Capture returns them
	Consumers [][]byte // as consumers.Table.Capture does
	// FormerWriters have written the state before MachineVersion. There are none below level.FormerWriters.
	FormerWriters versions.Writers
}

// IsImport reports whether the state comes from outside any group. A group writes its table of sessions even if that is empty.
func (p *Info) IsImport() bool { return len(p.Sessions) == 0 }

// LevelToRead is the feature level that a reader needs. A group takes keys and seeds as soon as its cluster has their level.
func (p *Info) LevelToRead() int {
	if !p.Active.Seed.IsZero() {
		return max(p.Level, level.Seeds)
	}
	if len(p.Keys)+len(p.Consumers) > 0 {
		return max(p.Level, level.IdempotencyKeys)
	}
	return p.Level
}

func (p *Info) append(b []byte) []byte {
	b = binary.AppendUvarint(b, p.Number)
	b = binary.AppendUvarint(b, uint64(p.Time))
	b = append(b, p.History[:]...)
	b = codec.AppendBytes(b, []byte(p.MachineName))
	b = codec.AppendBytes(b, []byte(p.MachineVersion))
	b = codec.AppendBytes(b, []byte(p.Active.Name))
	b = binary.AppendUvarint(b, uint64(p.Active.Since))
	b = codec.AppendBytes(b, p.Digest)
	b = codec.AppendBytes(b, p.Sessions)
	b = codec.AppendNumbers(b, p.Skipped)
	b = codec.AppendNumbers(codec.AppendNumbers(b, p.SkippedAt), p.SwitchedAt)
	if p.version() >= FormatLevelled {
		b = binary.AppendUvarint(b, uint64(p.Level))
	}
	if p.version() >= FormatRecovered {
		b = binary.AppendUvarint(b, uint64(p.Incarnation))
	}
	if p.version() >= FormatQuota {
		b = p.Quota.Append(b)
	}
	if e := &p.NewestEvent; p.version() >= FormatCallers {
		b = binary.AppendUvarint(binary.AppendUvarint(b, e.Number), uint64(e.Tick))
		b = codec.AppendBytes(binary.AppendUvarint(b, uint64(e.Count)), p.Calls)
	}
	if p.version() >= FormatKeys {
		b = binary.AppendUvarint(p.Limits.Append(b), uint64(len(p.Keys)))
		b = binary.AppendUvarint(b, uint64(len(p.Consumers)))
	}
	if p.version() >= FormatWriters {
		b = binary.AppendUvarint(b, uint64(len(p.FormerWriters)))
		for _, v := range p.FormerWriters {
			b = codec.AppendBytes(b, []byte(v))
		}
		b = append(b, p.Active.Seed[:]...)
	}
	return b
}

// version is the oldest format that can hold the description at its level.
func (p *Info) version() uint16 {
	switch {
	case len(p.FormerWriters) > 0 || !p.Active.Seed.IsZero():
		return FormatWriters
	case p.Limits.At != 0 || len(p.Keys)+len(p.Consumers) > 0:
		return FormatKeys
	case p.Level < level.InSnapshots:
		return FormatFirst
	case p.Level >= level.Callers:
		return FormatCallers
	case p.Quota.At != 0:
		return FormatQuota
	case p.Incarnation == 0:
		return FormatLevelled
	}
	return FormatRecovered
}

func (p *Info) read(b []byte, version uint16) error {
	d := codec.Decoder{Rest: b}
	p.Number, p.Time = d.Uvarint(), int64(d.Uvarint())
	copy(p.History[:], d.Take(16))
	p.MachineName, p.MachineVersion = string(d.Bytes()), string(d.Bytes())
	p.Active.Name, p.Active.Since = string(d.Bytes()), engine.Position(d.Uvarint())
	p.Digest, p.Sessions = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes())
	p.Skipped, p.SkippedAt, p.SwitchedAt = d.Numbers(), d.Numbers(), d.Numbers()
	p.Level = 1
	if version >= FormatLevelled {
		p.Level = int(min(d.Uvarint(), math.MaxInt32))
	}
	if version >= FormatRecovered {
		p.Incarnation = uint32(d.Uvarint())
	}
	if version >= FormatQuota {
		p.Quota = d.Quota()
	}
	if version >= FormatCallers {
		p.NewestEvent = service.EventPosition{Number: d.Uvarint(), Tick: engine.Position(d.Uvarint()), Count: uint32(d.Uvarint())}
		p.Calls = bytes.Clone(d.Bytes())
	}
	if version >= FormatKeys {
		p.Limits = d.Limits()
		p.Keys, p.Consumers = makePieces(&d), makePieces(&d)
	}
	if version >= FormatWriters {
		for range d.Count(1) {
			p.FormerWriters = append(p.FormerWriters, string(d.Bytes()))
		}
		p.Active.Seed = d.Seed()
	}
	if !d.Ended() {
		return codec.Damaged("the snapshot's description")
	}
	return level.Check("the snapshot", p.Level)
}

// makePieces reads how many pieces follow the description.
func makePieces(d *codec.Decoder) [][]byte {
	n := d.Uvarint()
	if n > piecesMax {
		d.Fail()
		return nil
	}
	return make([][]byte, n)
}

// ActiveMachine names the machine that executes a group's commands. It is read from the log,
// or from the snapshot that replaced the log. So a replica that replays the log switches
// machines at the same positions as the other replicas.
type ActiveMachine struct {
	Name  string          // as in GroupSpec.Machine; "" for the group's first machine
	Since engine.Position // position of the upgrade entry, or of the command for which the group switched machines
	// Seed is the machine's fsm.Batch.Seed. It is zero unless the machine declared fsm.Capabilities.Seeded when the group
	// began to run it, at level.Seeds or higher. Only those who may read the whole group may see it.
	Seed fsm.Seed
}
