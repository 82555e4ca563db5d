package service

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// SystemGroup is the name of the group that holds the catalogue.
const SystemGroup = "system"

// Limits of a GroupSpec.
const (
	NameBytesMax    = 63
	MachineBytesMax = 4 * NameBytesMax
	optionsMax      = 64
	optionBytesMax  = 1024
	replicasMax     = 15
)

// CommandBytesMax is the highest limits.command_bytes that a group can have.
const CommandBytesMax = 32 << 20

// EntryOverhead is the number of bytes in a log entry besides its command.
// ControlBytesMax is the size of the framework's own longest command. Package replica
// keeps its entries within these sizes.
const (
	EntryOverhead   = 57
	ControlBytesMax = 4768
)

// EntryBytesMax returns the size of the group's longest possible log entry, including
// the framework's own entries.
func (l Limits) EntryBytesMax() int { return max(l.CommandBytes, ControlBytesMax) + EntryOverhead }

// ValidName returns an error if a group's or node's name is invalid. A name has at most
// 63 letters, digits, '.', '_' and '-', and begins with a letter or digit.
func ValidName(name string) error {
	if name == "" {
		return engine.ErrInvalid.Because("a name is empty: expected letters, digits, '.', '_' or '-'")
	}
	if len(name) > NameBytesMax {
		return engine.ErrInvalid.Because("name %.20q… is %d bytes long: at most %d", name, len(name), NameBytesMax)
	}
	for i, r := range name {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		if !letter && (i == 0 || !strings.ContainsRune("._-", r)) {
			return engine.ErrInvalid.Because("name %q has %q at byte %d: expected letters, digits, '.', '_' or '-', the first a letter or digit", name, r, i)
		}
	}
	return nil
}

// WithDefaults fills the zero fields, so that specs that mean the same are equal.
func (s GroupSpec) WithDefaults() GroupSpec {
	if s.Replicas == 0 {
		s.Replicas = 3
		if len(s.Nodes) > 0 {
			s.Replicas = len(s.Nodes)
		}
	}
	s.Durability, s.Engine, s.Machine = cmp.Or(s.Durability, "disk"), cmp.Or(s.Engine, "raft"), cmp.Or(s.Machine, "builtin:kv")
	if s.Limits.ResultBytes == 0 { // a result must have room for a value as long as the longest command
		s.Limits.ResultBytes = max(s.Limits.CommandBytes, Limits{}.WithDefaults().ResultBytes)
	}
	s.Limits = s.Limits.WithDefaults()
	if len(s.Nodes) > 0 {
		s.Nodes = SortedIDs(s.Nodes)
	} else {
		s.Nodes = nil
	}
	if len(s.Options) == 0 {
		s.Options = nil
	}
	return s
}

// Validate checks names and ranges. Only a node can check that the engine and the
// machine exist: see framework.Node.CheckSpec.
func (s GroupSpec) Validate() error {
	s = s.WithDefaults()
	if err := ValidName(s.Name); err != nil {
		return err
	}
	if s.Name == SystemGroup {
		return engine.ErrInvalid.Because("the name %q is the catalogue's own group's", SystemGroup)
	}
	if len(s.Engine) > NameBytesMax || len(s.Machine) > MachineBytesMax {
		return engine.ErrInvalid.Because("group %q: the engine's or machine's name is too long", s.Name)
	}
	if s.Replicas < 1 || s.Replicas > replicasMax {
		return engine.ErrInvalid.Because("group %q: replicas = %d, expected 1 to %d", s.Name, s.Replicas, replicasMax)
	}
	if len(s.Nodes) > 0 && len(s.Nodes) != s.Replicas {
		return engine.ErrInvalid.Because("group %q: replicas = %d, but %d nodes are named", s.Name, s.Replicas, len(s.Nodes))
	}
	if s.Durability != "disk" && s.Durability != "memory" {
		return engine.ErrInvalid.Because("group %q: durability = %q, expected \"disk\" or \"memory\"", s.Name, s.Durability)
	}
	if err := cmp.Or(s.OnCrash, Halt).Validate(); err != nil {
		return engine.ErrInvalid.Because("group %q: %s", s.Name, err)
	}
	return s.validateSizes()
}

// CheckEngine returns an error if the engine would refuse the group on a node with these
// timeouts. 0 stands for the default timeout.
func (s GroupSpec) CheckEngine(d engine.Driver, heartbeat, election time.Duration) error {
	s = s.WithDefaults()
	var err error
	switch {
	case s.Durability == "memory" && !d.Features.MemoryMode:
		return engine.ErrInvalid.Because("group %q: durability = \"memory\" is not offered by engine %q: use \"disk\"", s.Name, s.Engine)
	case d.CheckConfig != nil:
		err = d.CheckConfig(engine.Config{
			Durability: s.Durability, Options: s.Options, EntryBytesMax: s.Limits.EntryBytesMax(), Heartbeat: heartbeat, Election: election,
		})
	case d.Check != nil:
		err = d.Check(s.Durability, s.Options)
	}
	if err != nil {
		return engine.ErrInvalid.Because("group %q: %s", s.Name, err)
	}
	return nil
}

func (s GroupSpec) validateSizes() error {
	if len(s.Options) > optionsMax {
		return engine.ErrInvalid.Because("group %q: %d options, at most %d", s.Name, len(s.Options), optionsMax)
	}
	for k, v := range s.Options {
		if len(k)+len(v) > optionBytesMax {
			return engine.ErrInvalid.Because("group %q: option %.20q is over %d bytes", s.Name, k, optionBytesMax)
		}
	}
	if s.Quota < 0 {
		return engine.ErrInvalid.Because("group %q: quota = %d, expected a number of bytes, or 0 for none", s.Name, s.Quota)
	}
	return s.Limits.validate(s.Name)
}

// SortedIDs returns a sorted copy without repetitions.
func SortedIDs(ids []engine.NodeID) []engine.NodeID {
	out := slices.Clone(ids)
	slices.Sort(out)
	return slices.Compact(out)
}

// CompareEvery is the interval at which replicas are compared while commands come in.
func (l Limits) CompareEvery() time.Duration { return time.Duration(l.CompareSeconds) * time.Second }

// GroupSpec is what a group is created from. All its fields are in the catalogue and
// equal on all replicas.
type GroupSpec struct {
	Name string `json:"name"`
	// Engine is "raft", "vsr", or the name of an engine that the program has added.
	Engine string `json:"engine"`
	// Machine is "builtin:NAME" or "plugin:NAME[@VERSION]". An embedded node also takes a key of its Config.Machines.
	Machine string `json:"machine"`
	// Replicas is the number of voters. Nodes, if set, are the nodes that get a replica.
	Replicas int             `json:"replicas"`
	Nodes    []engine.NodeID `json:"nodes,omitempty"`
	// Durability is "disk" or "memory".
	Durability string            `json:"durability"`
	Options    map[string]string `json:"options,omitempty"`
	Limits     Limits            `json:"limits"`
	// Quota limits the size of the group's state, in bytes as its machine counts them; 0 for no limit.
	// It can be changed later: see Service.SetQuota.
	Quota int64 `json:"quota,omitempty"`
	// OnCrash is what the group does with a command that crashes its machine; "" means Halt. It can be
	// changed later: see Service.SetOnCrash.
	OnCrash OnCrash `json:"on_crash,omitempty"`
	// ForRestore asks for a group that refuses commands until a backup is restored into it. It is never set in the
	// settings of a group that exists: see GroupInfo.RestoreFirst. A group in memory ignores it, and so does a cluster
	// below feature level 6.
	ForRestore bool `json:"for_restore,omitempty"`
	// InheritAccess creates the group although an access rule has its name, and a group of that name was destroyed. Without
	// it, that is ErrConflict from feature level 10. It is never set in the settings of a group that exists.
	InheritAccess bool `json:"inherit_access,omitempty"`
}

// Limits influence the results of commands, so all replicas of a group must use the same
// limits. A zero field takes the default, which is in the comment next to the field. Some can be
// changed later: see Service.SetLimits.
type Limits struct {
	CommandBytes       int `json:"command_bytes"`        // 1 MiB
	ResultBytes        int `json:"result_bytes"`         // 1 MiB
	Sessions           int `json:"sessions"`             // 10,000
	SessionWindow      int `json:"session_window"`       // 256
	SessionResultBytes int `json:"session_result_bytes"` // 64 KiB
	// CompareSeconds is the interval at which replicas' results are compared while
	// commands come in. The default is 1.
	CompareSeconds int `json:"compare_seconds"`
	// Keys is how many idempotency keys the group holds, and KeySeconds for how long. They stay 0 for
	// the defaults, which are a million and an hour.
	Keys       int `json:"keys,omitempty"`
	KeySeconds int `json:"key_seconds,omitempty"`
	// BacklogBytes is the size of all consumers' backlogs at which commands are rejected. It stays 0 for the default, 64 MiB.
	BacklogBytes int `json:"backlog_bytes,omitempty"`
}

// WithDefaults fills the zero fields.
func (l Limits) WithDefaults() Limits {
	l.CommandBytes = cmp.Or(l.CommandBytes, 1<<20)
	l.ResultBytes = cmp.Or(l.ResultBytes, 1<<20)
	l.Sessions = cmp.Or(l.Sessions, 10_000)
	l.SessionWindow = cmp.Or(l.SessionWindow, 256)
	l.SessionResultBytes = cmp.Or(l.SessionResultBytes, 64<<10)
	l.CompareSeconds = cmp.Or(l.CompareSeconds, 1)
	return l
}

// GroupInfo is a group as the catalogue has it.
type GroupInfo struct {
	GroupSpec
	ID          engine.UUID `json:"id"`
	Incarnation uint32      `json:"incarnation"`
	// FirstMachine is the machine that the group was created with. It is empty until the
	// first upgrade. UpgradedAt is the position of the newest upgrade.
	FirstMachine string          `json:"first_machine,omitempty"`
	UpgradedAt   engine.Position `json:"upgraded_at,omitempty"`
	// Placed are the nodes that have a replica according to the catalogue.
	Placed []engine.NodeID `json:"placed"`
	System bool            `json:"system,omitempty"`
	// Level is the cluster's feature level when the group was created; 0 means 1.
	Level int `json:"level,omitempty"`
	// LeaderNode or LeaderZone is where the group's leader should be, as in LeaderPlace.
	LeaderNode engine.NodeID `json:"leader_node,omitempty"`
	LeaderZone string        `json:"leader_zone,omitempty"`
	// QuotaAt grows with each change of the quota, and is 0 before the first. From then on, FirstQuota
	// is the quota that the group was created with.
	QuotaAt    uint64 `json:"quota_at,omitempty"`
	FirstQuota int64  `json:"first_quota,omitempty"`
	// LimitsAt and FirstLimits are the same for the limits.
	LimitsAt    uint64 `json:"limits_at,omitempty"`
	FirstLimits Limits `json:"first_limits,omitzero"`
	// RestoreFirst says that the group was created with ForRestore. It stays set after the restore.
	RestoreFirst bool `json:"restore_first,omitempty"`
	// Recreated says that an earlier group may have had this name. The number of the first command then comes from the leader's clock.
	Recreated bool `json:"recreated,omitempty"`
	// Eras is zero until the group first switches its engine.
	Eras
}

// OriginalMachine is the machine that the group was created with.
func (g *GroupInfo) OriginalMachine() string { return cmp.Or(g.FirstMachine, g.Machine) }
