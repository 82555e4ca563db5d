package replica

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

const (
	// upgradeTimeoutMin and upgradeTimeoutMax limit how long replicas may prepare a new
	// state machine before the upgrade is aborted.
	upgradeTimeoutMin = 30 * time.Second
	upgradeTimeoutMax = time.Hour
	// upgradePollEvery is how often a leader checks whether the replicas are ready.
	upgradePollEvery = 20 * time.Millisecond
)

// CommitUpgrade, called on the leader, switches all replicas to another state machine at the same
// position of the log. It returns when this replica has switched, with the number of the
// last command that the old state machine executed. ErrNotUpgraded means that too few replicas
// were ready in time and the group keeps its state machine. The caller should first let every
// replica try the state machine ([Trial]).
func (g *Group) CommitUpgrade(ctx context.Context, machine string, timeout time.Duration) (uint64, error) {
	return Trial{Machine: machine}.Commit(ctx, g, timeout)
}

// Commit is [Group.CommitUpgrade] with the options of the trial.
func (t Trial) Commit(ctx context.Context, g *Group, timeout time.Duration) (uint64, error) {
	to, err := t.target(g.a.shared)
	if err != nil {
		return 0, err
	}
	if t.Seeded && g.a.allRead(level.Seeds) {
		to.Seed = drawSeed()
	}
	defer g.trials.ShowSwitch(t.Machine)()
	g.lastAbort.Store(nil)
	// The caller's retry would repeat the trial, and meet a full queue just as likely.
	for end := time.Now().Add(deadlines.WithinHalf(ctx, upgradeTimeoutMin)); ; {
		r, err := g.proposer.control(ctx, encodeUpgrade(to, timeout))
		queueIsFull := err == engine.ErrBusy // other refusals name their cause
		if !queueIsFull || time.Now().After(end) || !notify.Sleep(ctx, upgradePollEvery) {
			return r.Token.Number, g.lastAbort.Load().explain(t.Machine, err)
		}
	}
}

// An upgradeFailure is why a leader has aborted an upgrade. The log has only the outcome.
type upgradeFailure struct{ machine, cause string }

// explain adds the cause to the error of an upgrade to a state machine, if that error names none.
func (f *upgradeFailure) explain(machine string, err error) error {
	if f == nil || err == nil || f.machine != machine || engine.AsError(err).Message != engine.ErrNotUpgraded.Message {
		return err
	}
	return engine.ErrNotUpgraded.Because("the new machine has failed at the switch, on the state of that moment: %s; "+
		"the old one keeps running, and nothing was changed", f.cause)
}

// ConfirmedMachine, called on the leader, describes the state machine that the group runs after all that was committed before
// the call. Status can name an earlier one: a replay passes them all, and a leader may be behind its log, or deposed.
func (g *Group) ConfirmedMachine(ctx context.Context) (service.MachineStatus, error) {
	if err := g.barrier.awaitReadIndex(ctx); err != nil {
		return service.MachineStatus{}, err
	}
	m := g.Status().Machine
	if m.State != life.Running.String() && m.State != life.ShownSlow {
		return m, engine.ErrMachineDown.Because("the leader cannot tell which machine the group runs, because its own is %s: "+
			"see 'diarchy group status %s'", m.State, g.cfg.Identity.Name)
	}
	return m, nil
}

// upgradeAttempt is what a replica that has led remembers of an upgrade that has no outcome yet.
type upgradeAttempt struct {
	at    engine.Position
	since time.Time
	asked map[engine.NodeID]*atomic.Bool // true while the node is being asked
}

// decide proposes the outcome of a pending upgrade once it is known. It returns
// false if no upgrade is pending.
func (j *upgradeAttempt) decide(ctx context.Context, l *leader, s *engine.Status) bool {
	up := l.upgrading.Load()
	if up == nil {
		return false
	}
	if j.at != up.At {
		*j = upgradeAttempt{at: up.At, since: time.Now(), asked: map[engine.NodeID]*atomic.Bool{}}
	}
	ready, failed, cause := l.countReady(s, &up.UpgradeStatus, time.Since(j.since) > ContactBound)
	voters := s.Membership.Voters()
	if l.cfg.PeerState == nil {
		voters = 1 // the state of the other voters is not known: this replica decides alone
	}
	need := voters/2 + 1
	late := time.Since(j.since) > max(up.timeout, upgradeTimeoutMin)
	if ready < need && voters-failed >= need && !late {
		j.askPeers(ctx, l, s)
		return true
	}
	if ready < need && cause != "" {
		l.group.lastAbort.Store(&upgradeFailure{up.Machine, cause})
	}
	if err := l.group.proposer.controlBriefly(ctx, encodeUpgradeOutcome(up.At, ready >= need)); err != nil {
		l.cfg.Logger.Debug("outcome of an upgrade", "err", err)
	}
	return true
}

// countReady counts the voters whose new state machine is ready, and those whose new state machine
// has failed. The parameter "heard" is true when every voter has had time to report: a
// voter without a running state machine then counts as failed. "cause" is the first error that a voter reports.
func (l *leader) countReady(s *engine.Status, own *service.UpgradeStatus, heard bool) (ready, failed int, cause string) {
	for _, m := range s.Membership.Members {
		if m.Suffrage != engine.Voter {
			continue
		}
		up := own
		if m.ID != l.cfg.Self {
			if l.cfg.PeerState == nil {
				continue
			}
			r, ok := l.cfg.PeerState(m.ID)
			if up = r.Machine.Upgrade; up == nil || up.At != own.At {
				if heard && (!ok || !makesProgress(&r.Machine)) {
					failed++
				}
				continue
			}
		}
		switch {
		case up.Ready:
			ready++
		case up.Err != "":
			failed++
			cause = cmp.Or(cause, up.Err)
		}
	}
	return ready, failed, cause
}

// askPeers refreshes PeerState for all other members, without waiting for slow ones.
func (j *upgradeAttempt) askPeers(ctx context.Context, l *leader, s *engine.Status) {
	if l.cfg.AskPeer == nil {
		return
	}
	for _, m := range s.Membership.Members {
		if m.ID == l.cfg.Self {
			continue
		}
		busy := j.asked[m.ID]
		if busy == nil {
			busy = new(atomic.Bool)
			j.asked[m.ID] = busy
		}
		if busy.CompareAndSwap(false, true) {
			l.group.loops.Go(func() {
				defer busy.Store(false)
				l.cfg.AskPeer(ctx, m.ID)
			})
		}
	}
}
