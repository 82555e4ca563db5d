package catalogue

import (
	"errors"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const usedNamesMax = 1024

// ScratchPrefix begins the names of the temporary groups of 'backup verify'. They are random, and no client uses such a
// group, so they do not count as used.
const ScratchPrefix = "backup-verify-"

// usedNames has the names under which groups have given out command numbers that no group counts on from. Clients may
// still hold those as fencing tokens. A value is never modified in place.
type usedNames struct {
	Names []string `json:"names,omitempty"`
	// All: there were too many, so every name counts as used. That costs at most a needless jump of the
	// numbers, and a needless refusal by CheckName.
	All bool `json:"all,omitempty"`
}

func (u usedNames) has(name string) bool { return u.All || slices.Contains(u.Names, name) }

func (u usedNames) with(name string) usedNames {
	switch {
	case u.has(name), strings.HasPrefix(name, ScratchPrefix):
		return u
	case len(u.Names) >= usedNamesMax:
		return usedNames{All: true}
	}
	return usedNames{Names: append(slices.Clip(u.Names), name)}
}

// inheritAdvice ends the error of CheckName.
const inheritAdvice = "change or remove that access, or add --inherit-access (inherit_access in the configuration and the API)"

// CheckName refuses a new group that would get the access rules of a destroyed one. A rule with a star is meant for
// future groups too.
func CheckName(s *State, spec service.GroupSpec) error {
	if spec.InheritAccess || !s.UsedNames.has(spec.Name) {
		return nil
	}
	was := "was"
	if s.UsedNames.All {
		was = "may have been"
	}
	for _, g := range s.Access {
		if slices.ContainsFunc(g.Rules, func(r service.AccessRule) bool { return r.Groups == spec.Name }) {
			return engine.ErrConflict.Because("group %q was not created: a group of that name %s destroyed, and access %q would apply to the new one: %s",
				spec.Name, was, g.Name, inheritAdvice)
		}
	}
	return nil
}

// IsNameRefused reports whether an error is that of CheckName, from any node.
func IsNameRefused(err error) bool {
	return errors.Is(err, engine.ErrConflict) && strings.Contains(err.Error(), inheritAdvice)
}

// DestroyedNames returns the names in a grant's rules that belong to destroyed groups, and to no present one.
func DestroyedNames(s *State, g *service.Grant) (names []string) {
	for _, r := range g.Rules {
		if s.UsedNames.has(r.Groups) && s.groupNamed(r.Groups) == nil && !strings.HasSuffix(r.Groups, "*") {
			names = append(names, r.Groups)
		}
	}
	return names
}
