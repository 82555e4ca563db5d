package engineswitch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// This file has the steps that every replica takes.

// course steers one open replica until its eras are those of its record. Only one goroutine uses it.
type course struct {
	*Switcher
	g *replica.Group

	since    map[string]time.Time // when each wait of the present switch began
	waitsFor uint64               // the era that "since" is about
	logged   string               // the last failure in the log
	decided  decision             // the last that the catalogue has accepted on this course
}

func (c *course) run(ctx context.Context) {
	for ctx.Err() == nil {
		c.SwitchFor()
		settled, err := c.step(ctx)
		pause := c.cfg.Tick / 10
		if settled {
			return
		} else if err != nil && ctx.Err() == nil {
			pause = c.cfg.Tick
			c.logFailure(err)
		}
		notify.Sleep(ctx, pause)
	}
	if record, now := c.hosted.Record(), c.g.Eras().Now; record.Group.Switch != nil && record.Group.Switch.To.ID == now.ID && record.Entered != now {
		if err := c.noteEntered(now); err != nil { // the seal has come since the last step
			c.logFailure(err)
		}
	}
}

func (c *course) logFailure(err error) {
	if text := err.Error(); text != c.logged {
		c.logged = text
		c.cfg.Log.Warn("a step of the switch of engines has failed; it will be tried again", "group", c.hosted.Record().Group.Name, "err", err)
	}
}

// step does the next thing that is due. It reports whether nothing is left to do.
func (c *course) step(ctx context.Context) (settled bool, err error) {
	record, s := c.hosted.Record(), c.g.Eras()
	now, w := record.Group.Era, record.Group.Switch
	entered, lacksSnapshot := w != nil && s.Now.ID == w.To.ID, s.Now.Number > 0 && !s.Anchored && !s.Outside
	switch {
	case entered && (!w.Decided || record.Entered != s.Now): // the seal may come before the catalogue's decision
		return false, c.noteEntered(s.Now)
	case !entered && s.Now.Number > now.Number:
		return false, fmt.Errorf("this replica is in era %d, and its record in era %d", s.Now.Number, now.Number)
	case s.Next != 0 && s.Next != now.ID && (w == nil || s.Next != w.To.ID):
		return false, c.g.EraSteps().Cancel(ctx)
	case s.Next != 0 && !s.NextOutside && !slices.Contains(record.Ran, s.Next):
		return false, c.noteRan(s.Next)
	case (entered || s.Now.ID == now.ID) && s.Now.ID != 0 && !s.Outside && !slices.Contains(record.Ran, s.Now.ID):
		return false, c.noteRan(s.Now.ID)
	case !entered && s.Now.ID != now.ID && s.Next == 0: // this replica has not taken part in the switch
		return false, c.prepare(ctx, record, now, record.Group.EngineSettings())
	case !entered && (s.Now.ID != now.ID || s.HasBefore):
		if s.Now.ID != now.ID {
			c.cfg.Log.Info("this replica has missed the end of an era, and goes on in the group's present one", "group", record.Group.Name, "era", now.Number)
		}
		return false, c.g.EraSteps().Finish(ctx, now)
	case lacksSnapshot && (entered || !record.Group.Decided()): // after a decision, the next era may need its vote first
		err = c.anchor(ctx, s.Now.Base)
		if w != nil && !entered { // a leader whose snapshots fail must still call the switch off
			err = errors.Join(err, c.leadDecision(ctx, &record.Group, false))
		}
		return false, err
	case entered:
		return false, c.leadFinish(ctx, &record.Group, s.Now)
	case s.Next != 0 && s.Outside:
		return false, c.join(ctx, &record, &s.NextStatus)
	case s.Next != 0:
		return false, c.warm(ctx, &record.Group, &s.NextStatus)
	}
	if !lacksSnapshot && !s.Outside { // otherwise an earlier era has all the data that this replica has
		err = c.removeOtherEras(ctx, record)
	}
	if err != nil || w == nil {
		return err == nil, err
	}
	if err = c.prepareSwitch(ctx, record); err != nil {
		err = errors.Join(err, c.leadDecision(ctx, &record.Group, false))
	}
	return false, err
}

// waited returns how long ago it was first called with these arguments.
func (c *course) waited(era uint64, what string) time.Duration {
	if c.waitsFor != era || c.since == nil {
		c.waitsFor, c.since = era, map[string]time.Time{}
	}
	if c.since[what].IsZero() {
		c.since[what] = time.Now()
	}
	return time.Since(c.since[what])
}

// prepareSwitch starts the engine of the next era, and lets the leader know if it never will.
func (c *course) prepareSwitch(ctx context.Context, record datadir.Record) (err error) {
	w := record.Group.Switch
	if !w.Decided && !c.g.EraSteps().IsOutside() && w.Leaves != c.cfg.ID && !slices.Contains(record.Ran, w.To.ID) {
		if err = c.g.CheckSnapshots(ctx); err != nil && !errors.Is(err, engine.ErrUnsupported) && !errors.Is(err, engine.ErrConflict) {
			return err
		}
	}
	if err == nil {
		err = c.prepare(ctx, record, w.To, w.Settings)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unprepared, c.why = 0, ""; err != nil && ctx.Err() == nil {
		c.unprepared, c.why = w.To.ID, err.Error()
	}
	return err
}

func (c *course) prepare(ctx context.Context, record datadir.Record, era service.Era, with service.EngineSettings) error {
	driver, err := c.cfg.Driver(record.Group.Name, with.Engine)
	if err != nil {
		return err
	}
	if err := c.g.EraSteps().Finish(ctx, c.g.Eras().Now); err != nil { // an earlier engine may not have been closed yet
		return err
	}
	if slices.Contains(record.Ran, era.ID) {
		if err := c.cfg.Dir.CheckEra(c.id, era.ID); err != nil {
			return err
		}
	}
	next := c.Era(&record, era, with, driver)
	if !next.Outside {
		c.cfg.Log.Info("starting the engine of a new era", "group", record.Group.Name, "era", era.Number, "engine", with.Engine, "founds", next.Bootstrap != nil)
	}
	return c.g.PrepareEra(ctx, next)
}

// noteRan records that this replica must never found an era again.
func (c *course) noteRan(era uint64) error {
	return c.hosted.ChangeRecord(func(record *datadir.Record) { record.NoteRan(era) })
}

// noteEntered records that the seal before an era is committed.
func (c *course) noteEntered(era service.Era) error {
	return c.hosted.ChangeRecord(func(record *datadir.Record) { record.NoteEntered(era) })
}

func (c *course) warm(ctx context.Context, info *service.GroupInfo, next *engine.Status) error {
	if c.hosted.CanReopen(next) {
		return errors.Join(next.Err, c.g.EraSteps().Cancel(ctx), c.leadDecision(ctx, info, false)) // the next step starts it again
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	begun := c.g.EraSteps().Warm(ctx)
	if info.Switch.Decided && c.g.EngineStatus().Leader == "" && c.waited(info.Switch.To.ID, "seal") > c.cfg.CallTimeout {
		c.g.EraSteps().Yield(ctx) // the others may have gone on without this replica
	}
	return c.leadDecision(ctx, info, begun)
}

// join is warm for a replica that is outside the old era. It never sees the seal, so it asks the members for the base.
func (c *course) join(ctx context.Context, record *datadir.Record, next *engine.Status) error {
	if c.hosted.CanReopen(next) {
		return errors.Join(next.Err, c.g.EraSteps().Cancel(ctx))
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	if c.g.EraSteps().Warm(ctx) {
		c.g.EraSteps().Yield(ctx) // it has no state, and could serve nobody
	}
	w := record.Group.Switch
	era := w.To
	if record.Entered.ID == era.ID {
		era.Base = record.Entered.Base
	} else if w.Decided {
		era.Base = baseOf(w, c.memberEras(ctx, w.Members))
	}
	if era.Base == 0 || c.g.Eras().Next != era.ID {
		return nil
	}
	return c.g.EraSteps().Finish(ctx, era)
}

// anchor gets the replica its first snapshot in an era.
func (c *course) anchor(ctx context.Context, base engine.Position) error {
	s := c.g.Status()
	switch {
	case c.g.LacksState():
		return c.fetchState(ctx)
	case s.Applied <= base || s.Machine.State != "running":
		return nil
	case s.Machine.SnapshotFailure != nil: // the replica tries again by itself
		return nil
	}
	_, err := c.g.Snapshot(ctx)
	return err
}

// fetchState takes the leader's state. An engine sends no snapshot to a replica that can have its whole log,
// so it would not help. A leader that has no state hands leadership over, or steps down if its engine cannot.
func (c *course) fetchState(ctx context.Context) error {
	s, era := c.g.EngineStatus(), c.g.Eras().Now
	info := c.hosted.Record().Group
	from, with := s.Leader, info.SettingsAt(s.Term)
	if s.Commit <= era.Base || from == "" || from == c.cfg.ID { // the engine may be about to get a snapshot
		notify.Sleep(ctx, c.cfg.Tick/2) // and a leader's followers get its log, so that they can win an election
		if from == c.cfg.ID && !c.g.CanTransfer() && with.Durability != "memory" {
			c.hosted.StepDown()
		}
		return nil
	}
	// If the leader is in a later era, this one's log never reaches the position of its state.
	ctx, end := peer.WaitUnless(ctx, func() bool {
		g := c.hosted.Record().Group
		return c.cfg.Others.Gossip.Gone(from) || g.Era.Number > era.Number || g.Decided() && g.Switch.To.Number > era.Number
	})
	defer end()
	c.cfg.Log.Info("taking another member's state, because this replica lacks the earlier era", "group", info.Name, "member", from)
	return c.cfg.Others.TakeState(ctx, c.g, c.id, from)
}

// removeOtherEras removes the directories of the eras that are over, or were called off.
func (c *course) removeOtherEras(ctx context.Context, record datadir.Record) error {
	if err := c.g.EraSteps().Finish(ctx, record.Group.Era); err != nil || c.cfg.Dir.Volatile { // no engine of those may still run
		return err
	}
	if err := c.cfg.Dir.RemoveOtherEras(record); err != nil || len(record.Earlier) == 0 {
		return err
	}
	return c.hosted.ChangeRecord(func(now *datadir.Record) { now.ForgetEarlier(record.Group.Era) })
}
