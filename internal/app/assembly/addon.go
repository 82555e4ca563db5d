package assembly

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/internal/app/config"
)

// An Addon is how an embedding program asks for a [Part]. Programs hold such values, so it has no exported field or
// method, which would be promised. It has no state, and serves any number of nodes.
type Addon struct {
	from      string
	configure func(*config.Config)
	check     config.Check
	part      func() Part
}

// NewAddon describes a part by its public package, its settings, their check, and the function that makes it.
func NewAddon(from string, configure func(*config.Config), check config.Check, part func() Part) Addon {
	return Addon{from, configure, check, part}
}

// Add writes the addons' settings to c, and returns their checks and their parts.
func Add(c *config.Config, addons []Addon) (checks []config.Check, parts []Part, _ error) {
	for i, a := range addons {
		if a.part == nil {
			return nil, nil, fmt.Errorf("element %d is empty: expected a result of clientport.New or backups.New", i)
		}
		if slices.ContainsFunc(addons[:i], func(b Addon) bool { return b.from == a.from }) {
			return nil, nil, fmt.Errorf("it has two results of %s.New: expected at most one", a.from)
		}
		a.configure(c)
		checks, parts = append(checks, a.check), append(parts, a.part())
	}
	return checks, parts, nil
}
