package codec

import (
	"encoding/binary"
	"math"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Control is the kind of a control entry.
type Control uint8

const (
	ControlOpenSession    Control = 1  // body: 16 bytes id, 1 byte flags (bit 0 ordered), 8 bytes owner unless it is zero; with bit 1 always the owner, uvarint timeout in ns, and the name
	ControlCloseSession   Control = 2  // body: 16 bytes id, 8 bytes owner unless it is zero
	ControlTick           Control = 3  // body: none, or from level.LateTimers on an uvarint: how many late timers fire
	ControlRestore        Control = 4  // body: 32 bytes payload hash, 16 bytes new history
	ControlUpgrade        Control = 5  // body: uvarint timeout in ms, and a Successor
	ControlUpgradeOutcome Control = 6  // body: 8 bytes position of the upgrade, 1 byte: 1 commit, 0 abort
	ControlDecision       Control = 7  // body: see poison.Decision
	ControlCompare        Control = 10 // body: see digests.Comparison
	ControlQuarantine     Control = 11 // body: a node's id: its replica is quarantined, by an operator's request
	ControlReadmit        Control = 12 // body: a node's id: its replica was rebuilt
	ControlRaiseLevel     Control = 13 // body: uvarint feature level, from level.NumbersJump on also uvarint incarnation; proposed only if the cluster is at level.InSnapshots or higher
	ControlRestoreEmpty   Control = 14 // like ControlRestore, but refused if the group has executed a command; proposed only at level.RestoreEmpty or higher
	ControlRecovered      Control = 15 // body: uvarint incarnation; see numbers.go of package replica; proposed only at level.NumbersJump or higher
	ControlQuota          Control = 16 // body: see Quota.Append; proposed only at level.Quotas or higher
	ControlGiveUp         Control = 17 // body: 16 bytes session id, uvarint number of the call, 8 bytes owner unless it is zero; proposed only at level.Callers or higher
	ControlHandoverNote   Control = 18 // body: see poison.HandoverNote; proposed only at level.HandoverNotes or higher
	ControlRestoreTried   Control = 19 // body: see Restore; proposed only at level.TriedOn or higher
	ControlCheckStates    Control = 20 // body: none; proposed only at level.StateChecks or higher
	ControlStateResults   Control = 21 // body: see digests.Results; proposed only at level.StateChecks or higher
	ControlRevert         Control = 24 // body: see Restore; proposed only at level.Reverts or higher
	ControlLimits         Control = 25 // body: see Limits.Append; proposed only at level.LimitChanges or higher
	ControlConsumer       Control = 26 // body: see consumers.Change; proposed only at level.Consumers or higher
	ControlSessions       Control = 27 // body: entries of the first two kinds, each after its length; proposed only at level.SessionBatches or higher
	ControlExpireResults  Control = 28 // body: none; proposed only at level.ResultLifetime or higher
	ControlPurge          Control = 29 // body: 8 bytes time, up to which results are dropped; proposed only at level.Purges or higher
	ControlSeed           Control = 30 // body: 32 bytes seed of the group's first machine; proposed only at level.Seeds or higher
)

// ControlOf returns the kind and the body of a control entry, and 0 for any other entry.
func ControlOf(e *engine.Entry) (Control, Decoder) {
	var h Header
	if e.Kind != engine.KindControl {
		return 0, Decoder{}
	}
	data, _ := DecodeEntry(e.Data, &h) // the applier reports it
	d := Decoder{Rest: data}
	kind := Control(d.Byte())
	return kind, d
}

// AppendOwner appends an owner, unless it is zero.
func AppendOwner(b []byte, o service.Owner) []byte {
	if o == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(b, uint64(o))
}

// Quota is a limit in bytes, 0 for none. Of two quotas, the one with the higher At is the later one
// (see service.GroupInfo.QuotaAt).
type Quota struct {
	Bytes int64
	At    uint64
}

// Append appends the quota.
func (q Quota) Append(b []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.Bytes)), q.At)
}

// Quota reads what Quota.Append wrote.
func (d *Decoder) Quota() Quota { return Quota{int64(d.Uvarint()), d.Uvarint()} }

// Tick returns a ControlTick in which so many late timers fire.
func Tick(late int) []byte {
	if late == 0 {
		return []byte{byte(ControlTick)}
	}
	return binary.AppendUvarint([]byte{byte(ControlTick)}, uint64(late))
}

// Tick reads the body of what the function Tick has returned.
func (d *Decoder) Tick() (late int) {
	if len(d.Rest) == 0 {
		return 0
	}
	return int(min(d.Uvarint(), math.MaxInt32))
}

// IsLookedAheadFor reports whether an applier looks ahead for an entry.
func IsLookedAheadFor(e *engine.Entry) bool {
	kind, _ := ControlOf(e)
	return kind == ControlUpgradeOutcome || kind == ControlDecision
}
