package compare

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// EqualTimeouts is appended to the name of a [Fault] for which all engines had the same
// timeouts.
const EqualTimeouts = ", equal timeouts"

// timeoutOptions are the options that set an engine's timeouts.
var timeoutOptions = []string{"heartbeat", "election", "suspect_after"}

// timeoutsOf returns a string that is equal for engines with equal timeouts. If the timeouts
// are unknown, the string is the driver's name. If the user chose the timeouts, the string
// is "": then the comparison must not change them.
func timeoutsOf(driver string, options, own map[string]string) string {
	for _, key := range timeoutOptions {
		if options[key] != "" {
			return ""
		}
	}
	if len(own) > 0 {
		return fmt.Sprint(own) // fmt sorts a map by its keys
	}
	return driver
}

// againWithEqualTimeouts returns the faults to repeat with equal timeouts. Without this
// repetition, an engine with shorter timeouts would seem faster only because of its
// settings.
func (c *Config) againWithEqualTimeouts(x Contestant) []string {
	others := map[string]bool{}
	for _, o := range c.Contestants {
		if o.timeouts != "" {
			others[o.timeouts] = true
		}
	}
	if !c.EqualTimeouts || x.timeouts == "" || len(others) < 2 {
		return nil
	}
	var out []string
	for _, k := range faultKinds {
		if k.elects && slices.Contains(c.Faults, k.name) {
			out = append(out, k.name)
		}
	}
	return out
}

// Title returns a fault's name for readers. If the fault was injected twice, with the
// engines' own timeouts and with equal ones, the title says which timeouts apply.
func (r *Result) Title(fault string) string {
	if name, equal := strings.CutSuffix(fault, EqualTimeouts); equal {
		return fmt.Sprintf("%s, equal timeouts (%s)", name, figure.Micros(float64(dev.SameTimeout.Microseconds())))
	}
	if slices.ContainsFunc(r.Faults, func(f Fault) bool { return f.Name == fault+EqualTimeouts }) {
		return fault + ", each engine's own timeouts"
	}
	return fault
}
