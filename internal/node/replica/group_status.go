package replica

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// EngineStatus is the engine's own status.
func (g *Group) EngineStatus() engine.Status { return g.consensus.status() }

// EngineChanged returns a channel that is closed at the engine's next change.
func (g *Group) EngineChanged() <-chan struct{} { return g.consensus.changed() }

// Quiet reports whether this replica needs no frequent attention: it does not lead, or
// has had no requests for a while.
func (g *Group) Quiet() bool { return g.leaderLoop.quiet.Load() }

// Latency is the distribution of the latency of commands proposed on this replica; nil if
// there were none.
func (g *Group) Latency() *service.Latency { return g.a.metrics.latency.read() }

// Changed returns a channel that is closed at the next change of role, term, leader,
// membership, machine state or failure. To miss no change, call Changed before Status.
func (g *Group) Changed() <-chan struct{} { return g.changes.Wait() }

// Status is this replica's status.
func (g *Group) Status() service.ReplicaStatus { return g.statusWith(g.leaderLoop.current()) }

// statusWith gets the results of leaderLoop.current.
func (g *Group) statusWith(es engine.Status, l *leader) service.ReplicaStatus {
	at, number, now, history := g.a.progress.Get()
	s := service.ReplicaStatus{
		Node: g.cfg.Self, Reachable: true, Role: es.Role.String(), Term: es.Term, Leader: es.Leader,
		Commit: es.Commit, Last: es.Last, First: es.First, Snapshot: es.Snapshot, PerEntry: es.PerEntry,
		Applied: at, Number: number, History: history, Time: time.Unix(0, now), Clock: g.cfg.Now(),
		Machine: machineStatus(g.a.shared), Warning: es.Warning, Impaired: es.Warning != "", AwaitsRepair: es.AwaitsRepair, Disk: g.disk(),
		SnapshotProgress: g.a.snapshotBytes.Load(), Lag: -1, Digests: g.a.compared.Load(), Skipped: *g.a.skipped.Load(),
		Leaderships: g.leaders.newest(), Level: int(g.a.level.Load()), Usage: g.Usage(), SkipsCrashes: g.cfg.SkipsCrashes(), LastSkip: g.a.lastSkip.Load(),
		Archived: g.a.feed.Load().Published(), ArchiveLag: g.a.feed.Load().Lag(), ArchiveCheck: g.a.feed.Load().Check(),
	}
	s.Capture, s.States = g.a.captures.status(), g.a.stateStatus(&es)
	if !g.a.renumbering.Load() { // until then, a jump is that of an earlier recovery
		s.RecoveredAfter = g.a.tail.BeforeJump()
	}
	s.Overload, s.Consumers = g.a.valves.overload(g.a.life()), g.Consumers().status(l)
	s.Machine.Timers = g.timekeeper.status()
	clock, _ := g.cfg.now()
	s.Machine.NoticeFailure = g.a.noticeFailure.Load().status(clock)
	s.Machine.Exception, s.Machine.ExceptionAt = g.a.recorder.Exception()
	s.Machine.Trial, s.Machine.Kept = g.trials.Status(), g.a.kept.Load().status(s.Machine.UpgradedAt)
	if s.Machine.Err == "" && g.LacksState() {
		s.Machine.Err = errNoState.Error()
	}
	s.Machine.Machine = cmp.Or(s.Machine.Machine, g.cfg.MachineName)
	s.Suffrage = "none"
	if m, ok := es.Membership.Find(g.cfg.Self); ok {
		s.Suffrage = m.Suffrage.String()
	}
	committed := g.a.queue.Committed()
	if s.Machine.Backlog = s.Between(at, committed); l == nil {
		g.a.excuseCapture(&s.Machine)
	}
	if s.Machine.Capturing {
		committed = at // the time for catching up counts only from the end of the hold-up
	}
	s.Machine.CatchUp = g.catchUp.observe(at, committed)
	if l != nil {
		s.Lag = 0
	} else if !es.LeaderContact.IsZero() {
		s.LagAge = time.Since(es.LeaderContact)
		s.Lag = s.Between(at, es.Commit)
	}
	if es.Err != nil {
		s.Err = es.Err.Error()
	}
	if s.Warning == "" && s.Disk.Hangs > 0 {
		s.Warning = engine.WarningDiskHangs + " for " + s.Disk.Hangs.Round(100*time.Millisecond).String()
	}
	if s.Warning == "" {
		s.Warning = g.cfg.ownClock(g.Time()).warning
	}
	if s.Warning == "" && l != nil {
		s.Warning, _ = l.clockWarning.Load().(string)
	}
	return s
}

func machineStatus(s *shared) service.MachineStatus {
	m := s.handle.Status(s.cfg.MachineStallAfter)
	m.Upgrade, m.SnapshotFailure = s.upgrading.Load().status(), s.snapshotFailures.last.Load().status()
	return m
}

// disk is zero for a group that does not wait for the disk.
func (g *Group) disk() service.DiskStatus {
	if g.cfg.Disk == nil || g.consensus.volatile() {
		return service.DiskStatus{}
	}
	return g.cfg.Disk()
}

// HasHad reports whether this replica remembers a history as one of its own that has ended.
func (g *Group) HasHad(history engine.UUID) bool { return g.a.progress.HasHad(history) }
