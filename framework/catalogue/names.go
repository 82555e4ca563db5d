package catalogue

import "slices"

const usedNamesMax = 1024

// usedNames has the names under which groups have given out command numbers that no group counts on from. Clients may
// still hold those as fencing tokens. A value is never modified in place.
type usedNames struct {
	Names []string `json:"names,omitempty"`
	// All: there were too many, so every name counts as used. A needless jump of the numbers does no harm.
	All bool `json:"all,omitempty"`
}

func (u usedNames) has(name string) bool { return u.All || slices.Contains(u.Names, name) }

func (u usedNames) with(name string) usedNames {
	switch {
	case u.has(name):
		return u
	case len(u.Names) >= usedNamesMax:
		return usedNames{All: true}
	}
	return usedNames{Names: append(slices.Clip(u.Names), name)}
}
