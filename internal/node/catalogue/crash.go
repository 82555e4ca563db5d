package catalogue

import "github.com/diarchy/diarchy/framework/engine"

// setOnCrash records what a group does with a command that crashes its machine. The group's own log needs
// no copy, because it has each decision that a leader takes.
func setOnCrash(g *Group, c Command) error {
	if g.System {
		return engine.ErrInvalid.Because("the system group cannot skip commands")
	}
	if err := c.OnCrash.Validate(); err != nil {
		return err
	}
	g.OnCrash = c.OnCrash.Stored()
	return nil
}
