package catalogue

import "github.com/diarchy/diarchy/framework/engine"

// setLimits records the limits that a group should have. They reach the group as its quota does: see setQuota.
func (s *State) setLimits(g *Group, c Command) error {
	switch {
	case g.System:
		return engine.ErrInvalid.Because("the limits of the system group cannot change")
	case c.LimitsAt == 0:
		if err := g.Limits.CheckChange(g.Name, c.Limits); err != nil {
			return err
		}
		c.LimitsAt = max(s.Number, g.LimitsAt+1)
	case c.LimitsAt <= g.LimitsAt:
		return nil
	}
	g.FirstLimits = g.OriginalLimits()
	g.Limits, g.LimitsAt = g.Limits.With(c.Limits), c.LimitsAt
	return nil
}
