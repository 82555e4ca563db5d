package versions

import (
	"fmt"
	"slices"
)

// WritersMax is how many versions a group remembers.
const WritersMax = 100

// Writers are the versions that have written a state, each once, the latest last. A value is never modified in place.
//
// A state machine learns only which version has written its state last. So if version 2 converts euros to cents, and the group
// then runs version 1 for a while, the next upgrade converts the amounts again.
type Writers []string

// With returns the list with a version as the latest. It forgets the earliest beyond WritersMax.
func (w Writers) With(version string) Writers {
	w = slices.DeleteFunc(slices.Clone(w), func(v string) bool { return v == version })
	return append(w[max(0, len(w)-WritersMax+1):], version)
}

// Before returns the versions that are remembered besides the latest, which need not be in the list yet.
func (w Writers) Before(latest string) Writers {
	all := w.With(latest)
	return all[:len(all)-1]
}

// CheckNext returns an error if giving the state to a version could make a migration run twice. That is so for a version that
// has written it before, for one that is lower than any of those, and for every version after a downgrade. The latest may
// always follow itself.
func (w Writers) CheckNext(next string) error {
	if len(w) == 0 || w[len(w)-1] == next {
		return nil
	}
	for _, v := range slices.Backward(w) {
		if IsDowngrade(v, next) {
			return fmt.Errorf("version %q is older than version %q, which has written the group's state, so a migration could run twice", next, v)
		}
	}
	if slices.Contains(w, next) {
		return fmt.Errorf("version %q has written the group's state before version %q did, so a migration could run twice", next, w[len(w)-1])
	}
	for _, v := range slices.Backward(w) {
		if latest := w[len(w)-1]; IsDowngrade(v, latest) {
			return fmt.Errorf("the group has gone back from version %q to %q, so version %q could run a migration twice", v, latest, next)
		}
	}
	return nil
}
