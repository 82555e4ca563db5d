package catalogue

import "github.com/diarchy/diarchy/framework/engine"

// setQuota records the quota that a group should have. The group's leader copies it into the group's
// log, where it takes effect. QuotaAt orders the changes, so that a leader with an old copy of the
// catalogue cannot bring an earlier quota back.
//
// A command with QuotaAt comes from a group that has a later change than the catalogue, because a
// recovery of the catalogue has lost it.
func (s *State) setQuota(g *Group, c Command) error {
	switch {
	case g.System:
		return engine.ErrInvalid.Because("the system group cannot have a quota")
	case c.Quota < 0:
		return engine.ErrInvalid.Because("a quota of %d bytes: expected 0 for none, or more", c.Quota)
	case c.QuotaAt == 0:
		c.QuotaAt = max(s.Number, g.QuotaAt+1)
	case c.QuotaAt <= g.QuotaAt:
		return nil
	}
	g.FirstQuota = g.OriginalQuota()
	g.Quota, g.QuotaAt = c.Quota, c.QuotaAt
	return nil
}
