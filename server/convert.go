package server

import (
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

// The function "each" converts every element of a list.
func each[T, U any](in []T, f func(T) U) []U {
	out := make([]U, len(in))
	for i, x := range in {
		out[i] = f(x)
	}
	return out
}

// unixNano returns 0 for the zero time.
func unixNano(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// uuidText returns "" for the zero UUID.
func uuidText(u engine.UUID) string {
	if u == (engine.UUID{}) {
		return ""
	}
	return u.String()
}

func text(id engine.NodeID) string { return string(id) }

func tokenPB(t service.Token) *pb.Token {
	return &pb.Token{History: t.History[:], Number: t.Number}
}

func tokenFromPB(t *pb.Token) (service.Token, error) {
	if t == nil {
		return service.Token{}, nil
	}
	out := service.Token{Number: t.Number}
	if len(t.History) != len(out.History) && (len(t.History) != 0 || t.Number != 0) {
		return out, engine.ErrInvalid.Because("the token's history has %d bytes, not 16; send the token as you received it", len(t.History))
	}
	copy(out.History[:], t.History)
	return out, nil
}

func sessionIDFromPB(b []byte) (service.SessionID, error) {
	var id service.SessionID
	copy(id[:], b)
	if len(b) != len(id) || id == (service.SessionID{}) {
		return id, engine.ErrInvalid.Because("the session id has %d bytes; expected 16 random bytes", len(b))
	}
	return id, nil
}

func sessionFromPB(who sender, id []byte, seq, ackedBelow uint64) (service.Session, error) {
	if len(id) == 0 {
		if seq != 0 {
			return service.Session{}, engine.ErrInvalid.Because("seq %d without a session", seq)
		}
		return service.Session{}, nil
	}
	sid, err := sessionIDFromPB(id)
	if err == nil && seq == 0 {
		err = engine.ErrInvalid.Because("a command in a session needs seq, its number in the session from 1")
	}
	return service.Session{ID: sid, Seq: seq, AckedBelow: ackedBelow, Owner: who.owner}, err
}

var levels = map[pb.Consistency]service.Consistency{
	pb.Consistency_CONSISTENCY_LINEARIZABLE: service.Linearizable,
	pb.Consistency_CONSISTENCY_LEADER:       service.FromLeader,
	pb.Consistency_CONSISTENCY_STALE:        service.Stale,
}

func readFromPB(data []byte, level pb.Consistency, after *pb.Token, noForward bool) (service.ReadQuery, error) {
	c, ok := levels[level]
	if !ok {
		return service.ReadQuery{}, engine.ErrInvalid.Because("unknown consistency %s", level)
	}
	t, err := tokenFromPB(after)
	return service.ReadQuery{Data: data, Consistency: c, After: t, NoForward: noForward}, err
}

func groupPB(g service.GroupInfo) *pb.GroupInfo {
	return &pb.GroupInfo{
		Spec: specpb.Message(g.GroupSpec),
		Id:   uuidText(g.ID), Incarnation: g.Incarnation, Placed: each(g.Placed, text), System: g.System,
		LeaderNode: string(g.LeaderNode), LeaderZone: g.LeaderZone,
		Era: uint32(g.Era.Number), TermBase: uint64(g.Era.TermBase()), Switch: switchPB(g.Switch), CalledOff: service.ValidText(g.CalledOff),
	}
}

func statusPB(st service.GroupStatus) *pb.GroupStatusResponse {
	return &pb.GroupStatusResponse{
		Info: groupPB(st.GroupInfo), Leader: string(st.Leader), Term: uint64(st.Term),
		Membership: &pb.Membership{
			Id: st.Membership.ID, Committed: st.Membership.Committed,
			Members: each(st.Membership.Members, func(m engine.Member) *pb.Member {
				return &pb.Member{Node: string(m.ID), Suffrage: m.Suffrage.String()}
			}),
		},
		Replicas: each(st.Replicas, replicaPB), Problems: st.Problems, Health: healthPB(st.Health), Usage: usagePB(health.UsageOf(&st)),
		SwitchProgress: st.SwitchProgress(), Consumers: each(st.Consumers(), consumerPB),
	}
}

// usagePB returns nil if nothing is known.
func usagePB(u service.Usage) *pb.Usage {
	if u == (service.Usage{}) {
		return nil
	}
	return &pb.Usage{Counted: u.Counted, Size: u.Size, Quota: u.Quota, Keys: int64(u.Keys)}
}

// healthPB returns nil for a group that has not been judged.
func healthPB(h service.GroupHealth) *pb.GroupHealth {
	if h.Voters == 0 && h.Wanted == 0 && len(h.Problems) == 0 {
		return nil
	}
	return &pb.GroupHealth{
		Serves: h.Serves, Voters: int64(h.Voters), Working: int64(h.Working), Wanted: int64(h.Wanted), Survives: int64(h.Survives),
		SurvivesZones: int64(h.SurvivesZones), NeedsZones: h.NeedsZones, Tied: h.Tied,
		Problems: each(h.Problems, func(p service.Problem) *pb.Problem {
			return &pb.Problem{Name: p.Name, Severity: string(p.Severity), Node: p.Node, Text: p.Text, Command: p.Command}
		}),
	}
}

func replicaPB(r service.ReplicaStatus) *pb.ReplicaStatus {
	var states service.StateVerdict
	if r.Digests != nil {
		states = r.Digests.States
	}
	return &pb.ReplicaStatus{
		Node: string(r.Node), Name: r.Name, Reachable: r.Reachable, Role: r.Role, Suffrage: r.Suffrage,
		Term: uint64(r.Term), Leader: string(r.Leader), Commit: uint64(r.Commit), Last: uint64(r.Last),
		First: uint64(r.First), Snapshot: uint64(r.Snapshot), Applied: uint64(r.Applied), Number: r.Number,
		History: uuidText(r.History), Time: unixNano(r.Time), Lag: r.Lag, LagAge: int64(r.LagAge),
		Machine: machinePB(r.Machine), Condition: string(r.Condition), CatchUp: int64(r.CatchUp),
		Warning: r.Warning, Error: r.Err, SnapshotProgress: r.SnapshotProgress, Skipped: r.Skipped, Era: eraPB(r.Era),
		ArchiveLine: archiveLine(r.Archived), CaptureFor: r.Capture.For, CaptureLasted: int64(r.Capture.Lasted),
		StatesAgreedAt: unixNano(states.Agreed.Time), StatesAgreedNumber: states.Agreed.Number, StatesCheckedAt: unixNano(states.Last.Time),
		StatesNotCompared: r.States.NotCompared,
	}
}

func archiveLine(a *service.Archived) string {
	if a == nil {
		return ""
	}
	return a.Line
}

func machinePB(m service.MachineStatus) *pb.MachineStatus {
	upgrade := ""
	if m.Upgrade != nil {
		upgrade = m.Upgrade.Machine
	}
	return &pb.MachineStatus{
		State: m.State, Name: m.Name, Version: m.Version, Since: unixNano(m.Since),
		Restarts: int64(m.Restarts), Backlog: m.Backlog, Error: m.Err,
		Pid: int64(m.PID), Sha256: m.SHA256, Started: unixNano(m.Started), Lost: m.Lost, LostAt: unixNano(m.LostAt),
		Halted: haltedPB(m.Halted), Runs: m.Machine, Upgrade: upgrade, SnapshotFailure: snapshotFailurePB(m.SnapshotFailure),
		Timers: timersPB(m.Timers), Trial: trialPB(m.Trial), Kept: keptPB(m.Kept), Exception: m.Exception, ExceptionAt: unixNano(m.ExceptionAt),
	}
}

func timersPB(t service.TimerStatus) *pb.TimerStatus {
	if t == (service.TimerStatus{}) {
		return nil
	}
	return &pb.TimerStatus{Failing: t.Failing, Failure: t.Failure, Lag: int64(t.Lag)}
}

func snapshotFailurePB(f *service.SnapshotFailure) *pb.SnapshotFailure {
	if f == nil {
		return nil
	}
	return &pb.SnapshotFailure{Cause: f.Cause, Tries: int64(f.Tries), Since: unixNano(f.Since), Fatal: f.Fatal}
}

func haltedPB(h *service.HaltedCommand) *pb.HaltedCommand {
	if h == nil {
		return nil
	}
	return &pb.HaltedCommand{Number: h.Number, Tick: h.Tick, Restore: h.Restore, Bytes: h.Bytes, File: h.File, Cause: h.Cause}
}

func nodePB(n service.NodeInfo) *pb.NodeInfo {
	return &pb.NodeInfo{
		Id: string(n.ID), Name: n.Name, Status: n.Status, PeerAddr: n.PeerAddr, ClientAddr: n.ClientAddr,
		GossipAddr: n.GossipAddr, Version: n.Version, Groups: n.Groups, Self: n.Self, Cluster: uuidText(n.Cluster), Zone: n.Zone,
	}
}

func reportPB(r service.SnapshotReport) *pb.SnapshotReport {
	out := &pb.SnapshotReport{
		Number: r.Number, Position: uint64(r.Position), History: uuidText(r.History),
		MachineName: r.MachineName, MachineVersion: r.MachineVersion, Bytes: r.Bytes, Skipped: r.Skipped, NotTried: r.NotTried,
		Kept: service.ValidText(r.Kept), KeptNumber: r.KeptNumber, NotKept: service.ValidText(r.NotKept),
	}
	if c := r.Catalogue; c != nil {
		out.Catalogue = &pb.CatalogueReport{Created: c.Created, Existed: c.Existed, Access: c.Access}
	}
	if e := r.Export; e != nil {
		out.Export = &pb.ExportReport{AfterNumber: e.AfterNumber, AfterTime: e.AfterTime, Time: e.Time, Unexecuted: e.Unexecuted}
	}
	return out
}
