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
	entered := w != nil && s.Now.ID == w.To.ID
	switch {
	case entered && (!w.Decided || record.Entered != s.Now): // the seal may come before the catalogue's decision
		return false, c.noteEntered(s.Now)
	case !entered && s.Now.Number > now.Number:
		return false, fmt.Errorf("this replica is in era %d, and its record in era %d", s.Now.Number, now.Number)
	case s.Next != 0 && s.Next != now.ID && (w == nil || s.Next != w.To.ID):
		return false, c.g.CancelEra(ctx)
	case !entered && s.Now.ID != now.ID && s.Next == 0: // this replica has not taken part in the switch
		return false, c.prepare(ctx, record, now, record.Group.EngineSettings(), nil)
	case !entered && (s.Now.ID != now.ID || s.HasBefore):
		if s.Now.ID != now.ID {
			c.cfg.Log.Info("this replica has missed the end of an era, and goes on in the group's present one", "group", record.Group.Name, "era", now.Number)
		}
		return false, c.g.FinishEra(ctx, now)
	case s.Now.Number > 0 && !s.Anchored:
		return false, c.anchor(ctx, s.Now.Base)
	case entered:
		return false, c.leadFinish(ctx, &record.Group, s.Now)
	case s.Next != 0 && slices.Contains(record.Ran, s.Next):
		return false, c.warm(ctx, &record.Group, &s.NextStatus)
	case s.Next != 0:
		return false, c.noteRan(s.Next)
	}
	if err := c.removeOtherEras(ctx, record); err != nil || w == nil {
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
	var founders []engine.Member
	// After the decision an empty directory is a lost one, and its replica must not vote as if it were new.
	// Only the one survivor of a recovery, which has no data of the era, founds it then.
	mayFound := !w.Decided || len(w.Members) == 1 && len(record.Recovered) == 1
	if mayFound && !slices.Contains(record.Ran, w.To.ID) && slices.ContainsFunc(w.Members, func(m engine.Member) bool { return m.ID == c.cfg.ID }) {
		founders = w.Members
	}
	if founders != nil && !w.Decided {
		if err = c.g.CheckSnapshots(ctx); err != nil && !errors.Is(err, engine.ErrUnsupported) && !errors.Is(err, engine.ErrConflict) {
			return err
		}
	}
	if err == nil {
		err = c.prepare(ctx, record, w.To, w.Settings, founders)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unprepared, c.why = 0, ""; err != nil && ctx.Err() == nil {
		c.unprepared, c.why = w.To.ID, err.Error()
	}
	return err
}

func (c *course) prepare(ctx context.Context, record datadir.Record, era service.Era, with service.EngineSettings, founders []engine.Member) error {
	driver, err := c.cfg.Driver(record.Group.Name, with.Engine)
	if err != nil {
		return err
	}
	if err := c.g.FinishEra(ctx, c.g.Eras().Now); err != nil { // an earlier engine may not have been closed yet
		return err
	}
	if slices.Contains(record.Ran, era.ID) {
		if err := c.cfg.Dir.CheckEra(c.id, era.ID); err != nil {
			return err
		}
	}
	c.cfg.Log.Info("starting the engine of a new era", "group", record.Group.Name, "era", era.Number, "engine", with.Engine, "founds", founders != nil)
	return c.g.PrepareEra(ctx, replica.EraConfig{Era: era, Driver: driver, Durability: with.Durability, Options: with.Options, Bootstrap: founders})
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
		return errors.Join(next.Err, c.g.CancelEra(ctx), c.leadDecision(ctx, info, false)) // the next step starts it again
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	begun := c.g.WarmEra(ctx)
	if info.Switch.Decided && c.g.EngineStatus().Leader == "" && c.waited(info.Switch.To.ID, "seal") > c.cfg.CallTimeout {
		c.g.YieldEra(ctx) // the others may have gone on without this replica
	}
	return c.leadDecision(ctx, info, begun)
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
// so it would not help. A leader that has no state hands leadership over.
func (c *course) fetchState(ctx context.Context) error {
	s, era := c.g.EngineStatus(), c.g.Eras().Now
	from := s.Leader
	if s.Commit <= era.Base || from == "" || from == c.cfg.ID { // the engine may be about to get a snapshot
		notify.Sleep(ctx, c.cfg.Tick/2)
		return nil
	}
	// If the leader is in a later era, this one's log never reaches the position of its state.
	ctx, end := peer.WaitUnless(ctx, func() bool { return c.cfg.Others.Gossip.Gone(from) || c.hosted.Record().Group.Era.Number > era.Number })
	defer end()
	c.cfg.Log.Info("taking another member's state, because this replica lacks the earlier era", "group", c.hosted.Record().Group.Name, "member", from)
	return c.cfg.Others.TakeState(ctx, c.g, c.id, from)
}

// removeOtherEras removes the directories of the eras that are over, or were called off.
func (c *course) removeOtherEras(ctx context.Context, record datadir.Record) error {
	if err := c.g.FinishEra(ctx, record.Group.Era); err != nil || c.cfg.Dir.Volatile { // no engine of those may still run
		return err
	}
	if id := record.Group.Era.ID; id != 0 && !slices.Contains(record.Ran, id) {
		if err := c.noteRan(id); err != nil {
			return err
		}
	}
	if err := c.cfg.Dir.RemoveOtherEras(record); err != nil || len(record.Earlier) == 0 {
		return err
	}
	return c.hosted.ChangeRecord(func(now *datadir.Record) { now.ForgetEarlier(record.Group.Era) })
}
