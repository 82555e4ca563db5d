package datadir

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A replica's record follows the catalogue, and the catalogue may be ahead of the replica's data. But the record
// must go on describing that data: if the replica turns out to be the only survivor, a recovery knows nothing else.

// EarlierEra is what a record said of its eras when it moved on to a later one.
type EarlierEra struct {
	Eras     service.Eras           `json:"eras"`
	Settings service.EngineSettings `json:"settings"`
	Ran      []uint64               `json:"ran,omitempty"`
	Entered  service.Era            `json:"entered,omitzero"`
}

// TakesEras reports whether the record moves on to the catalogue's eras, given the position up to which the
// replica has the committed log. The catalogue may be an old copy, or may have lost commands, so the eras never go back.
func (r *Record) TakesEras(e *service.Eras, committed engine.Position) bool {
	own := &r.Group.Eras
	// The log may end with the seal of a switch that was called off, until a later leader's entries have replaced it.
	mayHaveSeal := r.mayBeSealed() && !r.isOutside() && e.Era.ID == own.Era.ID && e.Unsealed > own.Unsealed && committed < e.Unsealed
	return !own.Supersedes(e) && !mayHaveSeal
}

// Adopt copies a group from the catalogue into a record.
func (r *Record) Adopt(g *catalogue.Group, committed engine.Position) {
	own, takes := r.Group, r.TakesEras(&g.Eras, committed)
	r.Group, r.Created = g.GroupInfo, g.Created
	switch {
	case !takes:
		r.Group.Eras = own.Eras
		r.Group.SetEngineSettings(own.EngineSettings())
	case r.Started && g.Era.ID != own.Era.ID:
		r.Earlier = append(slices.Clip(r.Earlier), EarlierEra{own.Eras, own.EngineSettings(), r.Ran, r.Entered})
	}
}

// ForgetEarlier forgets the eras before the given one, in which the replica has a snapshot.
func (r *Record) ForgetEarlier(anchored service.Era) {
	r.Earlier = slices.DeleteFunc(slices.Clone(r.Earlier), func(e EarlierEra) bool { return e.Eras.Era.Number < anchored.Number })
}

// rewind takes the record back to the latest of its earlier eras.
func (r *Record) rewind() {
	last := len(r.Earlier) - 1
	e := r.Earlier[last]
	r.Group.Eras, r.Ran, r.Entered, r.Earlier = e.Eras, e.Ran, e.Entered, r.Earlier[:last]
	r.Group.SetEngineSettings(e.Settings)
}

// eraIDs returns the ID of the record's era, and during a switch that of the next.
func (r *Record) eraIDs() []uint64 {
	if w := r.Group.Switch; w != nil {
		return []uint64{r.Group.Era.ID, w.To.ID}
	}
	return []uint64{r.Group.Era.ID}
}

// NoteEntered records that the seal before an era is committed, and so that its switch is decided.
func (r *Record) NoteEntered(era service.Era) {
	if w := r.Group.Switch; w != nil && w.To.ID == era.ID {
		decided := *w
		decided.Decided, r.Group.Switch = true, &decided
	}
	r.Entered = era
}

// NoteRan adds an era to Ran, and forgets those that the record no longer has.
func (r *Record) NoteRan(era uint64) {
	before := r.Ran
	r.Ran = slices.DeleteFunc(r.eraIDs(), func(id uint64) bool { return id == 0 || id != era && !slices.Contains(before, id) })
}

func (r *Record) forgetRan(era uint64) {
	r.Ran = slices.DeleteFunc(slices.Clone(r.Ran), func(id uint64) bool { return id == era })
}

// mayBeSealed reports whether any member can have sealed the record's era for the record's switch. None does before all
// have run the next era, unless a majority is enough.
func (r *Record) mayBeSealed() bool {
	w := r.Group.Switch
	return w != nil && (w.Decided || w.ByMajority || slices.Contains(r.Ran, w.To.ID))
}

// isOutside reports whether the replica has no log of the era that a switch by a majority ends.
func (r *Record) isOutside() bool {
	w := r.Group.Switch
	return w != nil && w.ByMajority && !r.hasRun(r.Group.Era.ID)
}

// dropSwitch forgets the switch that is under way.
func (r *Record) dropSwitch(why string) {
	r.forgetRan(r.Group.Switch.To.ID)
	r.Group.Switch, r.Group.CalledOff = nil, why
}
