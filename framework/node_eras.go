package framework

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// This file takes one replica through its group's switches. The reconciler copies them from the catalogue
// into group.json, and the replica acts only on what is durable there. The leader's part is in node_switch_lead.go.

// helm steers one open replica until its eras are those of its record.
type helm struct {
	*hosted
	g *replica.Group

	since    map[string]time.Time // when each wait of the present switch began
	waitsFor uint64               // the era that "since" is about
	logged   string               // the last failure in the log
	decided  decision             // the last that the catalogue has accepted from this helm
}

// steer starts the goroutine of a helm, if there is work for one. It returns a channel that is closed at
// its end, or nil.
func (r *hosted) steer(ctx context.Context, g *replica.Group) <-chan struct{} {
	if record := r.currentRecord(); record.Group.ErasAt == 0 {
		return nil
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		h := &helm{hosted: r, g: g}
		for ctx.Err() == nil {
			r.switchFor()
			settled, err := h.step(ctx)
			pause := r.cfg.Tick / 10
			if settled {
				return
			} else if err != nil && ctx.Err() == nil {
				pause = r.cfg.Tick
				h.logFailure(err)
			}
			notify.Sleep(ctx, pause)
		}
		if record, now := r.currentRecord(), g.Eras().Now; record.Group.Switch != nil && record.Group.Switch.To.ID == now.ID && record.Entered != now {
			if err := r.noteEntered(now); err != nil { // the seal has come since the last step
				h.logFailure(err)
			}
		}
	}()
	return done
}

func (h *helm) logFailure(err error) {
	if text := err.Error(); text != h.logged {
		h.logged = text
		h.log.Warn("a step of the switch of engines has failed; it will be tried again", "group", h.info().Name, "err", err)
	}
}

// step does the next thing that is due. It reports whether nothing is left to do.
func (h *helm) step(ctx context.Context) (settled bool, err error) {
	record, s := h.currentRecord(), h.g.Eras()
	now, w := record.Group.Era, record.Group.Switch
	entered := w != nil && s.Now.ID == w.To.ID
	switch {
	case entered && (!w.Decided || record.Entered != s.Now): // the seal may come before the catalogue's decision
		return false, h.noteEntered(s.Now)
	case !entered && s.Now.Number > now.Number:
		return false, fmt.Errorf("this replica is in era %d, and its record in era %d", s.Now.Number, now.Number)
	case s.Next != 0 && s.Next != now.ID && (w == nil || s.Next != w.To.ID):
		return false, h.g.CancelEra(ctx)
	case !entered && s.Now.ID != now.ID && s.Next == 0: // this replica has not taken part in the switch
		return false, h.prepare(ctx, record, now, record.Group.EngineSettings(), nil)
	case !entered && (s.Now.ID != now.ID || s.HasBefore):
		if s.Now.ID != now.ID {
			h.log.Info("this replica has missed the end of an era, and goes on in the group's present one", "group", record.Group.Name, "era", now.Number)
		}
		return false, h.g.FinishEra(ctx, now)
	case s.Now.Number > 0 && !s.Anchored:
		return false, h.anchor(ctx, s.Now.Base)
	case entered:
		return false, h.leadFinish(ctx, &record.Group, s.Now)
	case s.Next != 0 && slices.Contains(record.Ran, s.Next):
		return false, h.warm(ctx, &record.Group, &s.NextStatus)
	case s.Next != 0:
		return false, h.noteRan(s.Next)
	}
	if err := h.removeOtherEras(ctx, record); err != nil || w == nil {
		return err == nil, err
	}
	if err = h.prepareSwitch(ctx, record); err != nil {
		err = errors.Join(err, h.leadDecision(ctx, &record.Group, false))
	}
	return false, err
}

// waited returns how long ago it was first called with these arguments.
func (h *helm) waited(era uint64, what string) time.Duration {
	if h.waitsFor != era || h.since == nil {
		h.waitsFor, h.since = era, map[string]time.Time{}
	}
	if h.since[what].IsZero() {
		h.since[what] = time.Now()
	}
	return time.Since(h.since[what])
}

// prepareSwitch starts the engine of the next era, and lets the leader know if it never will.
func (h *helm) prepareSwitch(ctx context.Context, record datadir.Record) (err error) {
	w := record.Group.Switch
	var founders []engine.Member
	// After the decision an empty directory is a lost one, and its replica must not vote as if it were new.
	// Only the one survivor of a recovery, which has no data of the era, founds it then.
	mayFound := !w.Decided || len(w.Members) == 1 && len(record.Recovered) == 1
	if mayFound && !slices.Contains(record.Ran, w.To.ID) && slices.ContainsFunc(w.Members, func(m engine.Member) bool { return m.ID == h.cfg.ID }) {
		founders = w.Members
	}
	if founders != nil && !w.Decided {
		if err = h.g.CheckSnapshots(ctx); err != nil && !errors.Is(err, engine.ErrUnsupported) {
			return err
		}
	}
	if err == nil {
		err = h.prepare(ctx, record, w.To, w.Settings, founders)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unprepared.era, h.unprepared.why = 0, ""; err != nil && ctx.Err() == nil {
		h.unprepared.era, h.unprepared.why = w.To.ID, err.Error()
	}
	return err
}

func (h *helm) prepare(ctx context.Context, record datadir.Record, era service.Era, with service.EngineSettings, founders []engine.Member) error {
	driver, ok := h.cfg.Engines[with.Engine]
	if !ok {
		return h.cfg.unknownEngine(record.Group.Name, with.Engine)
	}
	if err := h.g.FinishEra(ctx, h.g.Eras().Now); err != nil { // an earlier engine may not have been closed yet
		return err
	}
	if slices.Contains(record.Ran, era.ID) {
		if err := h.dir.CheckEra(h.id, era.ID); err != nil {
			return err
		}
	}
	h.log.Info("starting the engine of a new era", "group", record.Group.Name, "era", era.Number, "engine", with.Engine, "founds", founders != nil)
	return h.g.PrepareEra(ctx, replica.EraConfig{Era: era, Driver: driver, Durability: with.Durability, Options: with.Options, Bootstrap: founders})
}

// noteRan records that this replica must never found an era again.
func (r *hosted) noteRan(era uint64) error {
	return r.changeRecord(func(record *datadir.Record) { record.NoteRan(era) })
}

// noteEntered records that the seal before an era is committed.
func (r *hosted) noteEntered(era service.Era) error {
	return r.changeRecord(func(record *datadir.Record) { record.NoteEntered(era) })
}

func (h *helm) warm(ctx context.Context, info *service.GroupInfo, next *engine.Status) error {
	if h.canReopen(next) {
		return errors.Join(next.Err, h.g.CancelEra(ctx), h.leadDecision(ctx, info, false)) // the next step starts it again
	}
	ctx, cancel := context.WithTimeout(ctx, h.cfg.CallTimeout)
	defer cancel()
	begun := h.g.WarmEra(ctx)
	if info.Switch.Decided && h.g.EngineStatus().Leader == "" && h.waited(info.Switch.To.ID, "seal") > h.cfg.CallTimeout {
		h.g.YieldEra(ctx) // the others may have gone on without this replica
	}
	return h.leadDecision(ctx, info, begun)
}

// anchor gets the replica its first snapshot in an era.
func (h *helm) anchor(ctx context.Context, base engine.Position) error {
	s := h.g.Status()
	switch {
	case h.g.LacksState():
		return h.fetchState(ctx)
	case s.Applied <= base || s.Machine.State != "running":
		return nil
	}
	_, err := h.g.Snapshot(ctx)
	return err
}

// fetchState takes the leader's state. An engine sends no snapshot to a replica that can have its whole log,
// so it would not help. A leader that has no state hands leadership over.
func (h *helm) fetchState(ctx context.Context) error {
	s, era := h.g.EngineStatus(), h.g.Eras().Now
	from := s.Leader
	if s.Commit <= era.Base || from == "" || from == h.cfg.ID { // the engine may be about to get a snapshot
		notify.Sleep(ctx, h.cfg.Tick/2)
		return nil
	}
	// If the leader is in a later era, this one's log never reaches the position of its state.
	ctx, end := peer.WaitUnless(ctx, func() bool { return h.gossip.Gone(from) || h.currentRecord().Group.Era.Number > era.Number })
	defer end()
	h.log.Info("taking another member's state, because this replica lacks the earlier era", "group", h.info().Name, "member", from)
	return h.others.TakeState(ctx, h.g, h.id, from)
}

// removeOtherEras removes the directories of the eras that are over, or were called off.
func (h *helm) removeOtherEras(ctx context.Context, record datadir.Record) error {
	if err := h.g.FinishEra(ctx, record.Group.Era); err != nil || h.dir.Volatile { // no engine of those may still run
		return err
	}
	if id := record.Group.Era.ID; id != 0 && !slices.Contains(record.Ran, id) {
		if err := h.noteRan(id); err != nil {
			return err
		}
	}
	if err := h.dir.RemoveOtherEras(record); err != nil || len(record.Earlier) == 0 {
		return err
	}
	return h.changeRecord(func(now *datadir.Record) { now.ForgetEarlier(record.Group.Era) })
}

// switchFor returns how long ago it was first called during the present switch, or 0 if there is none.
func (r *hosted) switchFor() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.record.Group.Switch
	if w == nil {
		return 0
	}
	if r.switchSeen.era != w.To.ID {
		r.switchSeen.era, r.switchSeen.at = w.To.ID, time.Now()
	}
	return time.Since(r.switchSeen.at)
}

// applied returns the position that the replica's machine has reached, or 0 if the replica does not run.
func (r *hosted) applied() engine.Position {
	if g := r.live.Load(); g != nil {
		return g.Status().Applied
	}
	return 0
}

// eraStatus is what this replica tells the leader.
func (r *hosted) eraStatus(g *replica.Group) service.EraStatus {
	s := g.Eras()
	out := service.EraStatus{Number: s.Now.Number, ID: s.Now.ID, Anchored: s.Anchored}
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Contains(r.record.Ran, s.Next) {
		out.Next = s.Next
	}
	if w := r.record.Group.Switch; w != nil && w.To.ID == r.unprepared.era {
		out.NextErr = r.unprepared.why
	}
	return out
}

// announceEras tells a catalogue that has lost some of a group's switches.
func (rc *reconciler) announceEras(ctx context.Context, v *view.View, own *service.GroupInfo) {
	if v.State.Number < own.ErasAt { // this copy is old: after a recovery the numbers are higher than before
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.Reached, ID: own.ID, Incarnation: own.Incarnation, Spec: &own.GroupSpec, Eras: &own.Eras}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Debug("the catalogue could not be told of a switch of engines yet", "group", own.Name, "err", err)
	}
}
