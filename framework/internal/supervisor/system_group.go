package supervisor

import (
	"time"
)

const leaderSilenceMax = 10 * time.Second

// FollowsSystem implements placer.Config.FollowsSystem. A learner holds no election, so it may go on naming a dead leader.
func (sup *Supervisor) FollowsSystem() bool {
	g := sup.Live(sup.cfg.Identity.SystemID())
	if g == nil || !sup.SystemIsLive() {
		return false
	}
	contact := g.EngineStatus().LeaderContact
	return contact.IsZero() || time.Since(contact) < leaderSilenceMax
}

// LeadsSystem reports whether this node leads the system group.
func (sup *Supervisor) LeadsSystem() bool { return Leads(sup.Live(sup.cfg.Identity.SystemID())) }

// SystemIsLive reports whether this node's replica of the system group hears from a
// leader.
func (sup *Supervisor) SystemIsLive() bool {
	r := sup.Get(sup.cfg.Identity.SystemID())
	if r == nil {
		return false
	}
	g := r.Live()
	if g == nil || r.RecoveryWitness() != "" {
		return false
	}
	s := g.EngineStatus()
	_, member := s.Membership.Find(sup.cfg.ID)
	return s.Leader != "" && s.Err == nil && member
}

// SystemIncarnation returns the incarnation of the system group: from this node's
// replica, or else from the newest catalogue.
func (sup *Supervisor) SystemIncarnation() uint32 {
	if r := sup.Get(sup.cfg.Identity.SystemID()); r != nil {
		return r.Info().Incarnation
	}
	return sup.cfg.Views.Get().Incarnation
}
