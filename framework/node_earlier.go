package framework

import (
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A replica's record follows the catalogue, and the catalogue may be ahead of the replica's data. But the record
// must go on describing that data: if the replica turns out to be the only survivor, a recovery knows nothing else.

// earlierEra is what a record said of its eras when it moved on to a later one.
type earlierEra struct {
	Eras     service.Eras           `json:"eras"`
	Settings service.EngineSettings `json:"settings"`
	Ran      []uint64               `json:"ran,omitempty"`
	Entered  service.Era            `json:"entered,omitzero"`
}

// takesEras reports whether the record moves on to the catalogue's eras, given the position that the replica
// has applied. The catalogue may be an old copy, or may have lost commands, so the eras never go back.
func (r *groupRecord) takesEras(e *service.Eras, applied engine.Position) bool {
	own := &r.Group.Eras
	// The log may end with the seal of a switch that was called off, until a later leader's entries have replaced it.
	mayHaveSeal := r.mayBeSealed() && e.Era.ID == own.Era.ID && e.Unsealed > own.Unsealed && applied < e.Unsealed
	return !own.Supersedes(e) && !mayHaveSeal
}

// adopt copies a group from the catalogue into a record.
func (r *groupRecord) adopt(g *catalogue.Group, applied engine.Position) {
	own, takes := r.Group, r.takesEras(&g.Eras, applied)
	r.Group, r.Created = g.GroupInfo, g.Created
	switch {
	case !takes:
		r.Group.Eras = own.Eras
		r.Group.SetEngineSettings(own.EngineSettings())
	case r.Started && g.Era.ID != own.Era.ID:
		r.Earlier = append(slices.Clip(r.Earlier), earlierEra{own.Eras, own.EngineSettings(), r.Ran, r.Entered})
	}
}

// forgetEarlier forgets the eras before the given one, in which the replica has a snapshot.
func (r *groupRecord) forgetEarlier(anchored service.Era) {
	r.Earlier = slices.DeleteFunc(slices.Clone(r.Earlier), func(e earlierEra) bool { return e.Eras.Era.Number < anchored.Number })
}

// rewind takes the record back to the latest of its earlier eras.
func (r *groupRecord) rewind() {
	last := len(r.Earlier) - 1
	e := r.Earlier[last]
	r.Group.Eras, r.Ran, r.Entered, r.Earlier = e.Eras, e.Ran, e.Entered, r.Earlier[:last]
	r.Group.SetEngineSettings(e.Settings)
}
