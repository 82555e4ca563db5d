package catalogue

import (
	"encoding/json"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// Op names a command of the catalogue.
type Op string

// The commands of the catalogue. The comment beside each command lists the fields of
// Command that it uses. Nodes may send a command more than once, so every command is
// idempotent: a repeated command changes nothing and gets the same answer as the first.
const (
	OpInit        Op = "init"         // Cluster, ID, Spec, Nodes, Level: the cluster and its system group
	OpRegister    Op = "register"     // Node, Takeover, Level: the highest feature level at which the node can work
	OpCreate      Op = "create"       // ID (a random number from the proposer), Spec, Nodes: the candidates for its replicas; Level, if the group runs already
	OpPlace       Op = "place"        // ID, Target
	OpUnplace     Op = "unplace"      // ID, Target; Tie, if an operator's choice has removed the replica
	OpDestroy     Op = "destroy"      // ID
	OpCleaned     Op = "cleaned"      // ID, Target: the node has removed its data of the destroyed group
	OpUpgrade     Op = "upgrade"      // ID, Machine, At: the log position from which the group runs the machine; Lost: see State.upgrade
	OpIncarnation Op = "incarnation"  // ID, Incarnation, Nodes: the members left after a recovery; Spec and Eras: those of the survivors
	OpPrefer      Op = "prefer"       // ID, Target or Zone: where the group's leader should be; with neither, anywhere
	OpDrain       Op = "drain"        // Target, Cancel: the node gets no new replicas; with Cancel, it can get them again
	OpForget      Op = "forget"       // Target: the node has left for good
	OpRaise       Op = "raise"        // Level, Nodes: the nodes that are ready for the new feature level
	OpGrant       Op = "grant"        // Grant: a new token or certificate with its rules, or new rules for an existing grant; Restored and Destroyed (see DestroyedNames), if it is from a backup
	OpLimit       Op = "limit"        // Grant: the name of an existing grant, and its new rate limit
	OpRevoke      Op = "revoke"       // Grant: the grant's name
	OpMove        Op = "move"         // ID, Move, Nodes: the group's Placed when the move was chosen
	OpStage       Op = "stage"        // ID, Move, Stage
	OpVote        Op = "vote"         // ID, Target, Cancel: an operator has promoted the replica; with Cancel, demoted it
	OpQuota       Op = "quota"        // ID, Quota; QuotaAt, if the group has this quota already
	OpGroupLimits Op = "group-limits" // ID, Limits; LimitsAt, if the group has these limits already
	OpOnCrash     Op = "on-crash"     // ID, OnCrash
	OpSwitch      Op = "switch"       // ID, Incarnation, Eras, Stage: see switch.go
	OpDeploy      Op = "deploy"       // Program, Nodes: those that have it
	OpDiscard     Op = "discard"      // Program: it is no longer needed, unless it has changed since
	OpTie         Op = "tie"          // ID, Tie
	OpAutoMoves   Op = "auto-moves"   // Cancel: turns automatic moves on; with Cancel, off
	OpStandby     Op = "standby"      // Zones; Nodes: those that are up; Tie, if tied groups may keep their votes there
	OpTakeOver    Op = "take-over"    // Zones: the standby; Recoveries; Cancel, if the standby is the side that is lost
	OpLeaderZones Op = "leader-zones" // Zones: where leaders should be by default, the best first
	opExpire      Op = "expire"       // Target; Nodes: those of its site when it was chosen. See State.Expiry
	opReserve     Op = "reserve"      // Reservation; ID: that of the one that it replaces. See State.Reserve
)

// Command is one command, as JSON.
type Command struct {
	V           int                `json:"v"`
	Op          Op                 `json:"op"`
	Cluster     engine.UUID        `json:"cluster,omitzero"`
	ID          engine.UUID        `json:"id,omitzero"`
	Spec        *service.GroupSpec `json:"spec,omitempty"`
	Node        *Node              `json:"node,omitempty"`
	Takeover    bool               `json:"takeover,omitempty"`
	Target      engine.NodeID      `json:"target,omitempty"`
	Nodes       []engine.NodeID    `json:"nodes,omitempty"`
	Incarnation uint32             `json:"incarnation,omitempty"`
	Machine     string             `json:"machine,omitempty"`
	At          engine.Position    `json:"at,omitempty"`
	Lost        engine.Position    `json:"lost,omitempty"`
	Level       int                `json:"level,omitempty"`
	Cancel      bool               `json:"cancel,omitempty"`
	Zone        string             `json:"zone,omitempty"`
	Grant       *service.Grant     `json:"grant,omitempty"`
	Restored    *RestoredGrant     `json:"restored,omitempty"`
	Destroyed   []string           `json:"destroyed,omitempty"`
	Move        *Move              `json:"move,omitempty"`
	Stage       Stage              `json:"stage,omitempty"`
	Quota       int64              `json:"quota,omitempty"`
	QuotaAt     uint64             `json:"quota_at,omitempty"`
	Limits      service.Limits     `json:"limits,omitzero"`
	LimitsAt    uint64             `json:"limits_at,omitempty"`
	OnCrash     service.OnCrash    `json:"on_crash,omitempty"`
	Eras        *service.Eras      `json:"eras,omitempty"`
	Program     *Program           `json:"program,omitempty"`
	Tie         Tie                `json:"tie,omitempty"`
	Zones       []string           `json:"zones,omitempty"`
	Recoveries  []Recovery         `json:"recoveries,omitempty"`
	Reservation reservation        `json:"reservation,omitzero"`
}

// Encode returns the command's bytes for the log.
func (c Command) Encode() []byte {
	c.V = Format
	b, _ := json.Marshal(c) // no field can fail
	return b
}

// apply executes one command and returns its answer. If it returns an error, nothing
// was changed.
func (s *State) apply(data []byte) (any, error) {
	var c Command
	if err := json.Unmarshal(data, &c); err != nil {
		return nil, engine.ErrInvalid.Because("not a catalogue command") // without the text of err, which may differ between replicas
	}
	if c.V != Format {
		return nil, engine.ErrInvalid.Because("catalogue command of version %d: this catalogue takes version %d; upgrade every node first", c.V, Format)
	}
	switch c.Op {
	case OpInit:
		return nil, s.init(c)
	case OpRegister:
		return nil, s.register(c)
	case OpCreate:
		return s.create(c)
	case OpPlace:
		return nil, s.onGroup(c, s.placeOne)
	case OpUnplace:
		return nil, s.onGroup(c, s.unplaceOne)
	case OpDestroy:
		return nil, s.destroy(c)
	case OpCleaned:
		return nil, s.cleaned(c)
	case OpUpgrade:
		return nil, s.onGroup(c, s.upgrade)
	case OpIncarnation:
		return nil, s.onGroup(c, s.bumpIncarnation)
	case OpPrefer:
		return nil, s.onGroup(c, s.prefer)
	case OpDrain:
		return nil, s.drain(c)
	case OpForget:
		return nil, s.forget(c)
	case OpRaise:
		return nil, s.raise(c)
	}
	return s.applyByLevel(c)
}

// applyByLevel executes the commands that are unknown below their feature level.
func (s *State) applyByLevel(c Command) (any, error) {
	switch c.Op {
	case OpMove, OpStage, OpVote:
		if s.FeatureLevel() >= level.Moves {
			return nil, s.onGroup(c, s.applyMove)
		}
	case OpQuota:
		if s.FeatureLevel() >= level.Quotas {
			return nil, s.onGroup(c, s.setQuota)
		}
	case OpGroupLimits:
		if s.FeatureLevel() >= level.LimitChanges {
			return nil, s.onGroup(c, s.setLimits)
		}
	case OpOnCrash:
		if s.FeatureLevel() >= level.Skips {
			return nil, s.onGroup(c, setOnCrash)
		}
	case OpSwitch:
		if s.FeatureLevel() >= level.Eras {
			return nil, s.onGroup(c, s.applySwitch)
		}
	case OpDeploy, OpDiscard:
		if s.FeatureLevel() >= level.Deploys {
			return nil, s.changePrograms(c)
		}
	case OpTie:
		if s.FeatureLevel() >= level.Rebalancing {
			return nil, s.onGroup(c, setTie)
		}
	case OpAutoMoves:
		if s.FeatureLevel() >= level.Rebalancing {
			s.AutoMoves = !c.Cancel
			return nil, nil
		}
	case OpStandby, OpTakeOver, OpLeaderZones:
		if s.FeatureLevel() >= level.Sites {
			return nil, s.applySites(c)
		}
	case opExpire:
		if s.FeatureLevel() >= level.NodeExpiry {
			return nil, s.expire(c)
		}
	case opReserve:
		if s.FeatureLevel() >= level.Reservations {
			return nil, s.reserve(c)
		}
	case OpLimit:
		if s.FeatureLevel() >= level.GrantSettings {
			return nil, s.changeAccess(c)
		}
	case OpGrant, OpRevoke:
		if s.FeatureLevel() >= level.AccessRules {
			if c.Op == OpGrant && c.Restored != nil {
				return nil, s.restoreGrant(c)
			}
			return nil, s.changeAccess(c)
		}
	}
	return nil, engine.ErrInvalid.Because("unknown catalogue command %q", c.Op)
}

// onGroup applies a command to the group that it names.
func (s *State) onGroup(c Command, apply func(*Group, Command) error) error {
	if g := s.group(c.ID); g != nil {
		return apply(g, c)
	}
	return engine.ErrNoSuchGroup
}

func (s *State) init(c Command) error {
	if c.Spec == nil || c.Cluster == (engine.UUID{}) || len(c.Nodes) == 0 {
		return engine.ErrInvalid.Because("init needs a cluster, a spec and nodes")
	}
	if s.Cluster != (engine.UUID{}) {
		if s.Cluster != c.Cluster {
			return engine.ErrConflict.Because("this is cluster %s, not %s", s.Cluster, c.Cluster)
		}
		return nil
	}
	s.Cluster, s.Level, s.AutoMoves = c.Cluster, c.Level, c.Level >= level.Rebalancing
	nodes := service.SortedIDs(c.Nodes)
	s.addGroup(Group{
		GroupInfo: service.GroupInfo{GroupSpec: *c.Spec, ID: c.ID, Placed: nodes, System: true},
		Founders:  slices.Clone(nodes),
	})
	return nil
}

func (s *State) register(c Command) error {
	if c.Node == nil {
		return engine.ErrInvalid.Because("register names no node")
	}
	n := *c.Node
	n.Former, n.Draining, n.Site = "", false, s.siteOfZone(n.Zone)
	n.SmallSystem = n.SmallSystem && s.FeatureLevel() >= level.Rebalancing
	if s.FeatureLevel() < level.PartialEngines && n.Compiled != nil {
		n.Compiled.Partial = nil // old logs must replay without it
	}
	if s.FeatureLevel() < level.Compiled || n.Compiled != nil && !n.Compiled.fits() {
		n.Compiled = nil
	}
	if err := checkNode(n); err != nil {
		return err
	}
	if s.HasDeparted(n.ID) {
		return Departed(n.Name)
	}
	if can := max(1, c.Level); can < s.FeatureLevel() {
		return engine.ErrConflict.Because("the release of node %q (%s) works up to feature level %d, and this cluster is at level %d: start the node with a newer release",
			n.Name, n.Version, can, s.FeatureLevel())
	}
	if other := s.NodeNamed(n.Name); other != nil && other.ID != n.ID {
		if !c.Takeover {
			return NameTaken(n.Name, other.ID)
		}
		// The other node's place becomes free only if that node has no replicas.
		if s.FeatureLevel() >= level.FullKeepsNames && s.Node(n.ID) == nil && len(s.Nodes) >= nodesMax && s.HasReplicas(other.ID) {
			return tooManyNodes()
		}
		old := other.ID
		other.Former, other.Name = other.Name, s.formerName(other.Name, old)
		s.dropFormer(old)
	}
	if have := s.Node(n.ID); have != nil {
		n.Draining = have.Draining
		*have = n
		return nil
	}
	if len(s.Nodes) >= nodesMax {
		return tooManyNodes()
	}
	s.unexpire(n.ID)
	s.addNode(n)
	return nil
}

func tooManyNodes() error {
	return engine.ErrTooLarge.Because("the cluster has %d nodes already, the most it takes", nodesMax)
}

// NameTaken is the error for a node whose name belongs to another node.
func NameTaken(name string, by engine.NodeID) *engine.Error {
	return engine.ErrConflict.Because("node name %q belongs to node %s: names are unique in a cluster; choose another name", name, by)
}

// formerName is the new name of a node after another node has taken over its name.
func (s *State) formerName(name string, id engine.NodeID) string {
	short := name + "~" + string(id[:8])
	if s.NodeNamed(short) != nil {
		return name + "~" + string(id)
	}
	return short
}

func (s *State) create(c Command) (any, error) {
	if c.Spec == nil || c.ID == (engine.UUID{}) {
		return nil, engine.ErrInvalid.Because("create names no group")
	}
	if s.Cluster == (engine.UUID{}) {
		return nil, engine.ErrInvalid.Because("the cluster has not formed yet")
	}
	spec := c.Spec.WithDefaults()
	if s.FeatureLevel() < level.Quotas {
		spec.Quota = 0 // old logs must replay without it
	}
	if spec.OnCrash = spec.OnCrash.Stored(); s.FeatureLevel() < level.Skips {
		spec.OnCrash = "" // likewise
	}
	if s.FeatureLevel() < level.IdempotencyKeys {
		spec.Limits.Keys, spec.Limits.KeySeconds, spec.Limits.BacklogBytes = 0, 0, 0 // likewise
	}
	restoreFirst := spec.ForRestore && s.FeatureLevel() >= level.RestoreFirst && spec.Durability != "memory"
	spec.ForRestore, spec.InheritAccess = false, false // so that a copy of the settings makes an ordinary group
	if err := spec.Validate(); err != nil {
		return nil, err
	}
	if have := s.groupNamed(spec.Name); have != nil {
		if have.ID == c.ID {
			return have.GroupInfo, nil
		}
		if err := CheckSame(have.GroupSpec, spec); err != nil {
			return nil, err
		}
		return have.GroupInfo, nil
	}
	if s.group(c.ID) != nil || s.Tombstone(c.ID) != nil {
		return nil, engine.ErrConflict.Because("group id %s is used already", c.ID)
	}
	if c.Level != 0 && c.Level != s.FeatureLevel() && s.FeatureLevel() >= level.RaftPacked { // new replicas would have other defaults
		return nil, engine.ErrConflict.Because("group %q was created at feature level %d, and the cluster's has risen since", spec.Name, c.Level)
	}
	if err := CheckName(s, *c.Spec); err != nil && c.Level == 0 {
		return nil, err
	}
	if len(s.Groups) >= GroupsMax {
		return nil, engine.ErrTooLarge.Because("the cluster has %d groups already, the most it takes", GroupsMax)
	}
	if err := CheckSettled(s, spec.Engine, nil); err != nil {
		return nil, err
	}
	candidates, err := s.holders(spec, c.Nodes)
	if err != nil {
		return nil, err
	}
	placed, err := s.place(spec, candidates)
	if err != nil {
		return nil, err
	}
	g := Group{GroupInfo: service.GroupInfo{GroupSpec: spec, ID: c.ID, Placed: placed, Level: s.Level}, Founders: slices.Clone(placed)}
	g.RestoreFirst, g.Recreated = restoreFirst, s.UsedNames.has(spec.Name)
	if s.FeatureLevel() >= level.CreatedNumbers {
		g.Created = s.Number
	}
	if s.deploys(spec.Machine) {
		s.list(spec.Name, spec.Machine).On = nil
	}
	s.addGroup(g)
	return g.GroupInfo, nil
}

func (s *State) placeOne(g *Group, c Command) error {
	if n := s.Node(c.Target); n == nil || n.Former != "" {
		return engine.ErrNoSuchNode.Because("node %s has not joined the cluster, or its name belongs to another node now", c.Target)
	} else if n.Draining {
		return engine.ErrConflict.Because("node %q is being drained", n.Name)
	} else if n.Site == Out {
		return isOut(n)
	}
	if err := g.checkNoSwitch(); err != nil && !slices.Contains(g.Placed, c.Target) {
		return err
	}
	g.Placed = service.SortedIDs(append(g.Placed, c.Target))
	return nil
}

func (s *State) unplaceOne(g *Group, c Command) error {
	if len(g.Placed) == 1 && g.Placed[0] == c.Target {
		return engine.ErrInvalid.Because("node %s holds the last replica of group %q; use 'group destroy'", c.Target, g.Name)
	}
	if m := g.Move; m != nil && m.To == c.Target {
		g.Move = nil // it could never end
	}
	if c.Tie == Tied {
		s.tie(g)
	}
	s.unplace(g, c.Target)
	return nil
}

func (s *State) destroy(c Command) error {
	if s.Tombstone(c.ID) != nil {
		return nil
	}
	g := s.group(c.ID)
	if g == nil {
		return engine.ErrNoSuchGroup
	}
	if g.System {
		return engine.ErrDenied.Because("the system group cannot be destroyed")
	}
	if len(s.Destroyed) >= tombstonesMax {
		if s.FeatureLevel() >= level.CreatedNumbers {
			s.Forgotten = max(s.Forgotten, s.Destroyed[0].Created, 1)
		}
		s.Destroyed = slices.Delete(s.Destroyed, 0, 1)
	}
	if s.FeatureLevel() >= level.UsedNames {
		s.UsedNames = s.UsedNames.with(g.Name)
	}
	placed := g.Placed
	s.Programs = slices.DeleteFunc(s.Programs, func(p Program) bool { return p.Group == g.Name })
	s.Destroyed = append(s.Destroyed, tombstone{ID: g.ID, Name: g.Name, Nodes: placed, Created: g.Created})
	s.Groups = slices.DeleteFunc(s.Groups, func(g Group) bool { return g.ID == c.ID })
	for _, id := range placed {
		s.dropFormer(id)
	}
	return nil
}

func (s *State) cleaned(c Command) error {
	t := s.Tombstone(c.ID)
	if t == nil {
		return nil
	}
	t.Nodes = without(t.Nodes, c.Target)
	if len(t.Nodes) == 0 {
		s.Destroyed = slices.DeleteFunc(s.Destroyed, func(t tombstone) bool { return t.ID == c.ID })
	}
	return nil
}

// upgrade records an upgrade that a group has decided in its own log. It ignores an
// upgrade that is older than the recorded one, unless the command names that as lost, as in a recovery.
func (s *State) upgrade(g *Group, c Command) error {
	if c.Machine == "" || len(c.Machine) > service.MachineBytesMax {
		return engine.ErrInvalid.Because("upgrade names no machine")
	}
	isLost := c.Lost != 0 && c.Lost == g.UpgradedAt && s.FeatureLevel() >= level.Reverts
	if c.At <= g.UpgradedAt && !isLost {
		return nil
	}
	s.noteUpgrade(g, c)
	g.FirstMachine = g.OriginalMachine()
	g.Machine, g.UpgradedAt = c.Machine, c.At
	return nil
}

func (s *State) bumpIncarnation(g *Group, c Command) error {
	if len(c.Nodes) == 0 {
		return engine.ErrInvalid.Because("a recovered group needs members")
	}
	if c.Incarnation <= g.Incarnation {
		return nil
	}
	gone, owed, takenOver := g.Placed, g.votesOwed(), s.isTakenOver(g, service.SortedIDs(c.Nodes))
	g.Incarnation, g.Placed = c.Incarnation, service.SortedIDs(c.Nodes)
	if s.FeatureLevel() >= level.Moves {
		g.Move, g.Learners, g.Lost = nil, nil, max(0, owed-len(g.Placed))
	}
	if g.Vacant = max(0, g.Vacant-max(0, len(g.Placed)-owed)); takenOver { // learners may have filled vacancies
		s.vacateLost(g)
	}
	if c.Eras != nil && c.Spec != nil && s.FeatureLevel() >= level.Eras { // the survivors' eras count, even if they are older
		g.takeEras(c)
	}
	// Nodes placed after a recovery join the recovered group. They must not form a new group.
	g.Founders, g.Survivors = nil, nil
	for _, id := range gone {
		s.dropFormer(id)
	}
	return nil
}

// raise sets a higher feature level. It removes the nodes that are not ready for the
// level, so that they must register again. If such a node has replicas, raise returns an
// error: the replicas would receive data that their node cannot read.
func (s *State) raise(c Command) error {
	switch {
	case s.Cluster == (engine.UUID{}):
		return engine.ErrInvalid.Because("the cluster has not formed yet")
	case c.Level <= s.FeatureLevel():
		return nil
	}
	absent := func(n Node) bool { return !slices.Contains(c.Nodes, n.ID) }
	for _, g := range s.Groups { // a founder can have a replica before it is registered
		for _, id := range g.Placed {
			if absent(Node{ID: id}) {
				return engine.ErrConflict.Because("node %s has replicas and is not ready for feature level %d", id, c.Level)
			}
		}
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, absent)
	s.Level = c.Level
	return nil
}
