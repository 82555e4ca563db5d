package catalogue

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// accessMax is the maximum number of grants in the catalogue.
const accessMax = 1024

// changeAccess adds, changes or removes a grant, which has the access rules of one token or
// certificate. If the command's grant has neither a token nor a certificate, changeAccess
// changes the existing grant with the same name.
func (s *State) changeAccess(c Command) error {
	if c.Grant == nil || c.Op == OpGrant && !s.isValidGrant(c.Grant) {
		return engine.ErrInvalid.Because("invalid access")
	}
	g := *c.Grant
	if s.FeatureLevel() < level.GrantSettings {
		g.Owner, g.RateLimit = "", nil // old logs must replay without these fields
	}
	if s.FeatureLevel() < level.HistoryRight {
		g.Since = 0 // likewise
	}
	i, exists := slices.BinarySearchFunc(s.Access, g.Name, func(g service.Grant, name string) int { return cmp.Compare(g.Name, name) })
	switch isNew := len(g.Token) > 0 || g.Certificate != ""; {
	case c.Op == OpRevoke && exists:
		s.Access = slices.Delete(s.Access, i, i+1)
	case c.Op == OpRevoke:
	case !exists && (!isNew || c.Op == OpLimit):
		return engine.ErrConflict.Because("no access %q", g.Name)
	case c.Op == OpLimit:
		setRateLimit(&s.Access[i], g.RateLimit)
	case !isNew:
		s.Access[i].Rules = g.Rules
		setRateLimit(&s.Access[i], g.RateLimit)
	case slices.ContainsFunc(s.Access, func(other service.Grant) bool { return sameHolder(&g, &other) != (g.Name == other.Name) }):
		return engine.ErrConflict.Because("access %q exists, or its token or certificate does", g.Name)
	case exists && g.Owner != "" && g.Owner != s.Access[i].OwnerName():
		return engine.ErrConflict.Because("access %q exists, with other sessions", g.Name)
	case exists:
		s.Access[i].Rules = g.Rules
		setRateLimit(&s.Access[i], g.RateLimit)
	case len(s.Access) >= accessMax:
		return engine.ErrTooLarge.Because("%d accesses already", accessMax)
	default:
		s.Access = slices.Insert(s.Access, i, g)
		setRateLimit(&s.Access[i], g.RateLimit)
	}
	return nil
}

// isValidGrant decides by the feature level, so that old logs replay to the same results.
func (s *State) isValidGrant(g *service.Grant) bool {
	if s.FeatureLevel() < level.NarrowRights && slices.ContainsFunc(g.Rules, service.AccessRule.IsNarrow) {
		return false
	}
	if s.FeatureLevel() < level.HistoryRight && slices.ContainsFunc(g.Rules, service.AccessRule.IsForHistory) {
		return false
	}
	return g.Validate() == nil
}

// setRateLimit keeps the limit for nil, and removes it for zero.
func setRateLimit(g *service.Grant, limit *uint32) {
	switch {
	case limit == nil:
	case *limit == 0:
		g.RateLimit = nil
	default:
		g.RateLimit = limit
	}
}

// RestoredGrant names a grant in a backup of another cluster's catalogue. A restore adds the
// grants of a backup in the order of their names. State.Restored names the grant that was
// added last, so an interrupted restore can continue after it. The field keeps its value when
// all grants are restored. Otherwise a second restore of the same backup could bring back
// grants that were removed since.
type RestoredGrant struct {
	Cluster engine.UUID `json:"cluster"`
	Number  uint64      `json:"number"` // State.Number in the backup
	Name    string      `json:"name"`
}

// NeedsGrant reports whether a grant of a backup is still to be restored. A cluster restores
// grants only if it has none when the restore begins, and only from one backup.
func (s *State) NeedsGrant(r RestoredGrant) bool {
	if s.Restored == nil {
		return len(s.Access) == 0
	}
	return s.Restored.Cluster == r.Cluster && s.Restored.Number == r.Number && s.Restored.Name < r.Name
}

// restoreGrant adds a grant of a backup. If a restore was interrupted, the operator may have
// added a grant with the same name, token or certificate before the restore continued. Then the
// operator's grant remains as it is.
func (s *State) restoreGrant(c Command) error {
	if !s.NeedsGrant(*c.Restored) {
		return nil
	}
	exists := c.Grant != nil && slices.ContainsFunc(s.Access, func(g service.Grant) bool { return g.Name == c.Grant.Name || sameHolder(&g, c.Grant) })
	if !exists {
		if err := s.changeAccess(c); err != nil {
			return err
		}
	}
	if s.FeatureLevel() >= level.UsedNames {
		for _, name := range c.Destroyed {
			s.UsedNames = s.UsedNames.with(name)
		}
	}
	s.Restored = c.Restored
	return nil
}

func sameHolder(a, b *service.Grant) bool {
	return bytes.Equal(a.Token, b.Token) && a.Certificate == b.Certificate
}
