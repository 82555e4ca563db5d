package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// This file has the engines' part of a recovery. During a switch a replica has two engines, and the old one's
// log decides: with the seal the switch goes on, and without it the new era is dropped. Several survivors
// could decide differently, so only one is allowed then.
//
// A seal in the log need not be the one that counted: a later leader may have replaced it by commands and
// another seal. The new era's entries are kept only if the replica has seen its seal committed.

// A recoveredEra is what one engine of a replica contributes.
type recoveredEra struct {
	service.Era
	engine string
	engine.RecoverReport
}

// checkSurvivors returns an error if the peers could end up in different eras.
func (r *recovery) checkSurvivors() error {
	g, or := &r.record.Group, ""
	const onlyOne = "run --dry-run on each with only its own name in --peers, recover the one that holds the most, and add the others again"
	switch {
	case len(r.peers) == 1:
		return nil
	case r.mayHaveMissedSwitch():
		return engine.ErrConflict.Because("nothing was changed: a replica on engine %q may have missed a switch or a change of members, "+
			"so only one survivor can go on: %s", g.Engine, onlyOne)
	case !r.record.mayBeSealed():
		return nil
	}
	if !g.Decided() {
		or = fmt.Sprintf("; or, if the system group has its quorum, start the survivors, run 'diarchy group engine %s --cancel', and recover then", g.Name)
	}
	return engine.ErrConflict.Because("nothing was changed: group %q was switching its engine, so only one survivor can go on: %s%s", g.Name, onlyOne, or)
}

// mayHaveMissedSwitch reports whether the group can have sealed the replica's era, whatever its record says.
func (r *recovery) mayHaveMissedSwitch() bool {
	g := &r.record.Group
	return r.node.Format >= level.MembersByEras && !g.System && r.c.Engines[g.Engine].Features.HasFixedMembers()
}

// prepareLatest is prepare, for the latest era in which the replica has a state.
func (r *recovery) prepareLatest(ctx context.Context, draft string) (Record, error) {
	for {
		record, err := r.prepare(ctx, draft)
		switch g := &r.record.Group; {
		case err == nil || mayPass(ctx, err) || len(r.record.Earlier) == 0:
			return record, err
		case len(r.peers) > 1:
			return record, engine.ErrConflict.Because("this replica has nothing to use in era %d of group %q (%v): leave it out of --peers, "+
				"or recover it as the only survivor, from the era before", g.Era.Number, g.Name, err)
		case r.skipped.Number == 0:
			r.skipped = g.Era
		}
		r.record.rewind()
		if err := r.checkEngine(r.record.Group.Engine); err != nil {
			return record, err
		}
	}
}

// mayPass reports whether another attempt may not have an error.
func mayPass(ctx context.Context, err error) bool {
	var system syscall.Errno
	return ctx.Err() != nil || errors.As(err, &system) && !errors.Is(err, fs.ErrNotExist)
}

// termsLeap is more than an engine's terms rise without a recovery. On vsr, each change of members adds 2^40.
const termsLeap = 100_000_000 * service.TermsPerEra

// raiseTerms puts the recovered group's terms above those of any era that it may have entered without this
// replica. Programs use terms for fencing.
func (r *recovery) raiseTerms(record *Record) {
	known := r.skipped.TermBase()
	if r.record.mayBeSealed() {
		known = max(known, r.record.Group.Switch.To.TermBase())
	}
	if known == 0 && !r.mayHaveMissedSwitch() || r.node.Format < level.SwitchesEnd {
		return
	}
	era := &record.Group.Era
	if w := record.Group.Switch; w != nil { // goOnSwitching has made it for this record
		era = &w.To
	}
	if era.Terms = max(known, era.Terms) + termsLeap; record.Entered.ID == era.ID && era.ID != 0 {
		record.Entered.Terms = era.Terms
	}
}

// recoverEras recovers the engines in a draft, and changes the record's eras to match. It returns what each
// engine contributes, and for a switch a sentence on what becomes of it.
func (r *recovery) recoverEras(ctx context.Context, draft string, record *Record) (held []recoveredEra, outcome string, err error) {
	g := r.record.Group
	now, err := r.recoverEra(ctx, draft, g.Era, g.EngineSettings())
	if err != nil {
		return nil, "", err
	}
	var seal engine.Position
	var term engine.Term
	if (r.record.mayBeSealed() || r.mayHaveMissedSwitch()) && g.Durability != "memory" { // a log in memory has gone with its process
		c := r.engineConfig(draft, g.Era, g.EngineSettings())
		c.Group.Incarnation, c.Level = record.Group.Incarnation, r.node.Format
		if seal, term, err = eras.FindSeal(ctx, r.c.Engines[g.Engine], c); err != nil {
			return nil, "", fmt.Errorf("read the log, to see how far the switch of engines has come: %w", err)
		}
	}
	held = []recoveredEra{now}
	switch w := g.Switch; {
	case seal != 0 && w == nil:
		return nil, "", errUnknownSwitch
	case seal != 0:
		held[0].Last = seal // later entries are void
		held, outcome, err = r.goOnSwitching(ctx, draft, record, held[0], term)
	case w != nil:
		outcome = fmt.Sprintf("the switch to %s is dropped, because this replica's log does not end with it", w.Settings.Engine)
		if w.Decided {
			outcome += "; commands that the new engine has taken are lost"
		}
		record.dropSwitch("the group was recovered")
	}
	if err == nil {
		r.raiseTerms(record)
	}
	if err == nil && g.Era.Number > 0 && len(r.peers) == 1 && !slices.ContainsFunc(held, func(e recoveredEra) bool { return e.Snapshot != 0 }) {
		err = errors.New("this replica has no snapshot since the group switched its engine, so it has no state to go on from: " +
			"recover on another survivor, or restore a backup")
	}
	return held, outcome, errors.Join(err, r.dir.removeEras(filepath.Join(draft, replicaDir), record.eraIDs()))
}

var errUnknownSwitch = errors.New("this replica's log ends with a switch that its node has not heard of: recover on another survivor, " +
	"or let this node run until it has the catalogue, and try again")

var errSealUncertain = errors.New("this replica has not seen the old engine agree on that position, so commands may be missing before " +
	"those of the new engine; if another survivor's --dry-run shows both eras, recover that one instead")

// goOnSwitching recovers the era that follows a sealed one, whose engine has reached the given term.
func (r *recovery) goOnSwitching(ctx context.Context, draft string, record *Record, sealed recoveredEra, term engine.Term) (held []recoveredEra, outcome string, err error) {
	w := *record.Group.Switch
	w.Members, w.Decided = r.members(), true
	w.Late, w.Joins, w.Leaves = nil, "", ""
	w.To.Terms = max(w.To.Terms, service.TermBaseAfter(sealed.TermBase()+term))
	record.Group.Switch, held = &w, []recoveredEra{sealed}
	record.Entered = w.To
	record.Entered.Base = sealed.Base + sealed.Last
	outcome = fmt.Sprintf("the switch to %s has happened at position %d, and the group finishes it by itself", w.Settings.Engine, record.Entered.Base)
	if err := r.checkEngine(w.Settings.Engine); err != nil {
		return nil, "", err
	}
	next, err := recoveredEra{}, errSealUncertain
	if seen := r.record.Entered; seen.ID == w.To.ID && seen.Base == record.Entered.Base {
		next, err = r.recoverEra(ctx, draft, w.To, w.Settings)
	}
	switch {
	case err == nil:
		next.Base = record.Entered.Base
		record.NoteRan(w.To.ID)
		return append(held, next), outcome, nil
	case mayPass(ctx, err):
		return nil, "", err
	}
	// The engine has nothing to use, as in memory mode before its first snapshot. The replica founds the era again.
	record.forgetRan(w.To.ID)
	if w.Settings.Durability == "memory" && !errors.Is(err, errSealUncertain) { // its engine would advise to destroy the group
		err = errors.New("they were in memory, and the new engine has no snapshot to go on from")
	}
	outcome += fmt.Sprintf("; later commands are lost (%v)", err)
	return held, outcome, r.dir.fs.RemoveAll(EngineDir(draft, w.To.ID))
}

func (r *recovery) checkEngine(name string) error {
	if r.c.Engines[name].Recover == nil {
		return engine.ErrUnsupported.Because("engine %q of group %q cannot recover a lost quorum", name, r.record.Group.Name)
	}
	return nil
}

func (r *recovery) recoverEra(ctx context.Context, draft string, era service.Era, with service.EngineSettings) (e recoveredEra, err error) {
	c := r.engineConfig(draft, era, with)
	if _, err := r.dir.fs.Stat(c.Dir); err != nil {
		return e, err
	}
	e = recoveredEra{Era: era, engine: with.Engine}
	e.RecoverReport, err = r.c.Engines[with.Engine].Recover(ctx, c, r.members())
	return e, err
}

func (r *recovery) engineConfig(draft string, era service.Era, with service.EngineSettings) engine.Config {
	g := &r.record.Group
	return engine.Config{
		Cluster: r.node.Cluster, Durability: with.Durability, Options: with.Options, CreatedLevel: cmp.Or(era.Level, g.Level), OriginalLevel: g.Level,
		Group: replica.EraIdentity(engine.GroupIdentity{ID: g.ID, Incarnation: g.Incarnation, Name: g.Name}, era.ID),
		Self:  r.node.ID, FS: r.dir.fs, Dir: EngineDir(draft, era.ID), Logger: r.c.Logger,
		EntryBytesMax: g.Limits.WithDefaults().EntryBytesMax(),
	}
}

func (r *recovery) members() []engine.Member {
	members := make([]engine.Member, len(r.peers))
	for i, id := range r.peers {
		members[i] = engine.Member{ID: id, Suffrage: engine.Voter}
	}
	return members
}

// printEra reports what an engine contributes, in the group's positions.
func (r *recovery) printEra(e *recoveredEra) {
	last, snapshot, in := e.Base+e.Last, e.Snapshot, ""
	if snapshot != 0 {
		snapshot += e.Base
	}
	if r.record.Group.HasSwitched() {
		in = fmt.Sprintf("in era %d (%s): ", e.Number, e.engine)
	}
	r.printf("holds      %sentries up to position %d of %s, newest snapshot at %d", in, last, r.c.TermText(e.engine, e.Term), snapshot)
	if n := e.UnusableEntries; n > 0 {
		r.printf("damage     the entry after position %d is damaged or missing; entries that this replica cannot contribute: %d", last, n)
	}
	if e.EndUnknown {
		r.printf("damage     where the log ended is unknown: it may have been longer")
	}
	if n := e.DamagedSnapshots; n > 0 {
		r.printf("damage     snapshots that cannot be read: %d", n)
	}
}

// printEras explains the eras in a report, if the group has any but its first.
func (r *recovery) printEras(held []recoveredEra, outcome string) {
	if held[0].Number == 0 && outcome == "" && r.skipped.Number == 0 {
		return
	}
	r.printf("eras       each switch of engines begins a new era of the log; all peers must report the same one")
	if r.skipped.Number > 0 {
		r.printf("behind     the group has reached era %d, but this replica has no snapshot there: it goes on from era %d", r.skipped.Number, held[0].Number)
	}
	if outcome != "" {
		r.printf("switch     %s", outcome)
	}
	if held[0].Number > 0 && held[0].Snapshot == 0 && len(r.peers) > 1 {
		r.printf("no state   this replica has no snapshot in its era: the group starts only if another peer has one")
		if len(r.record.Earlier) > 0 {
			r.printf("           if none has, give this node alone in --peers: it then goes on from the era before")
		}
	}
}
