package engineswitch

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file has the steps of a switch that the group's leader takes. Any later leader can take over.

const (
	// prepareWithin is how long a leader waits for all members, or for the new engine, before it calls a
	// switch off. The group's members cannot be changed meanwhile.
	prepareWithin = 30 * time.Second
	// stragglersWithin is how long it waits for members that answer, if a majority is enough.
	stragglersWithin = 3 * time.Second
	// alignWithin is how long it waits to lead the next era too. Otherwise clients must find another leader.
	alignWithin = 3 * time.Second
	// anchorWithin is how long it keeps the old era for a minority, whose replicas must then get a whole state.
	anchorWithin = 30 * time.Second
)

// A decision lets the leader of one term seal, for one switch.
type decision struct {
	era  uint64
	term engine.Term
}

// leadDecision decides a switch or calls it off, and seals the era once it is decided. The parameter
// "begun" says whether the next era works.
func (c *course) leadDecision(ctx context.Context, info *service.GroupInfo, begun bool) error {
	s, w := c.g.EngineStatus(), info.Switch
	if s.Role != engine.RoleLeader {
		delete(c.since, "prepare")
		return nil
	}
	eras := c.g.Eras()
	if eras.NextOutside {
		next := leaderOfNext(w, c.memberEras(ctx, w.Members))
		begun = next != ""
		if begun && next != w.Joins && c.g.CanTransfer() && c.waited(w.To.ID, "align") <= alignWithin {
			c.g.HandOver(ctx, next, "its replica leaves the group")
			return nil
		}
	}
	leadsBoth := eras.NextStatus.Role == engine.RoleLeader
	ready := begun && (c.waited(w.To.ID, "align") > alignWithin || leadsBoth)
	if w.Decided {
		return c.leadSeal(ctx, info, s.Term, begun, ready)
	}
	isPatient := c.waited(w.To.ID, "prepare") <= stragglersWithin
	r := judge(w, s.Membership, c.memberEras(ctx, w.Members), isPatient, c.cfg.Views.Get().State.NameOf)
	lacks := r.lacks
	if lacks == "" && !ready {
		lacks = "the new engine has not found a leader"
	}
	switch {
	case lacks == "":
		// Another leader may have changed the members before it heard of the switch.
		if err := c.confirmLead(ctx, s.Term); err != nil {
			return err
		}
		decided := *w
		decided.Late = r.late
		return c.decide(ctx, &decided, s.Term)
	case r.hopeless || c.waited(w.To.ID, "prepare") > c.prepareLimit():
		c.cfg.Log.Warn("the switch of engines is called off", "group", info.Name, "because", lacks)
		return c.tell(ctx, catalogue.Command{Stage: catalogue.CalledOff, Eras: &service.Eras{Switch: w, CalledOff: fmt.Sprintf("%.500s", lacks)}})
	}
	return nil
}

// syncsToPrepare allows for the files and the first election of a new engine.
const syncsToPrepare = 100

// prepareLimit is prepareWithin, and more on a slow disk.
func (c *course) prepareLimit() time.Duration {
	return prepareWithin + syncsToPrepare*c.hosted.Report().Status.Disk.Sync
}

// leadSeal ends a decided switch: with the seal, or by calling it off if the next era does not work any more.
// An era in memory never works again once a majority has restarted.
func (c *course) leadSeal(ctx context.Context, info *service.GroupInfo, term engine.Term, begun, ready bool) error {
	era := info.Switch.To.ID
	if begun {
		delete(c.since, "prepare")
	}
	switch {
	case ready && c.decided != decision{era, term}:
		return c.decide(ctx, info.Switch, term)
	case ready:
		ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
		defer cancel()
		return c.g.SealEra(ctx, info.SwitchReason())
	case !begun && c.waited(era, "prepare") > c.prepareLimit():
		return c.revoke(ctx, info)
	}
	return nil
}

func (c *course) decide(ctx context.Context, w *service.Switch, term engine.Term) error {
	err := c.tell(ctx, catalogue.Command{Stage: catalogue.Decided, Eras: &service.Eras{Switch: w}})
	if err == nil {
		c.decided = decision{w.To.ID, term}
	}
	return err
}

// revoke calls a decided switch off. Nobody will seal then. The leaders whose decisions came before info.ErasAt
// are this one, which forgets its own, and earlier ones, whose seals its entry rules out. If a decision comes
// after that, the catalogue refuses either that decision or this command.
func (c *course) revoke(ctx context.Context, info *service.GroupInfo) error {
	if err := c.cfg.Views.Get().NeedsLevel("calling off a decided switch whose engine does not work", level.SwitchesEnd); err != nil {
		return err
	}
	c.decided = decision{}
	committing, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	at, err := c.g.CommitUnsealed(committing, info.Era)
	if err != nil {
		return err
	}
	const why = "the new engine has stopped working before it took over"
	c.cfg.Log.Warn("the switch of engines is called off", "group", info.Name, "because", why)
	return c.tell(ctx, catalogue.Command{Stage: catalogue.CalledOff, Eras: &service.Eras{Switch: info.Switch, CalledOff: why, Unsealed: at, ErasAt: info.ErasAt}})
}

func (c *course) confirmLead(ctx context.Context, term engine.Term) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	return c.g.ConfirmLead(ctx, term)
}

// leadFinish finishes a switch when the old era is no longer needed.
func (c *course) leadFinish(ctx context.Context, info *service.GroupInfo, in service.Era) error {
	if c.g.EngineStatus().Role != engine.RoleLeader {
		return nil
	}
	majority, all := anchored(info.Switch, c.memberEras(ctx, info.Switch.Members))
	if !majority || !all && c.waited(in.ID, "anchor") < anchorWithin {
		return nil
	}
	spec := info.GroupSpec
	spec.SetEngineSettings(info.Switch.Settings)
	return c.tell(ctx, catalogue.Command{Stage: catalogue.Reached, Spec: &spec, Eras: &service.Eras{Era: in, ErasAt: info.ErasAt}})
}

// memberEras asks the members how far they have come. Those that do not answer, do not run, or are of another
// incarnation are missing.
func (c *course) memberEras(ctx context.Context, members []engine.Member) map[engine.NodeID]memberEra {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout/2)
	defer cancel()
	info := c.hosted.Record().Group
	skipsGone := info.Switch != nil && info.Switch.ByMajority // each step would wait for a dead member
	answers := make(chan service.ReplicaStatus, len(members))
	for _, m := range members {
		go func() {
			if m.ID == c.cfg.ID {
				answers <- c.hosted.Report().Status
				return
			}
			var status service.ReplicaStatus
			if !skipsGone || !c.cfg.Others.Gossip.Gone(m.ID) {
				reports, _ := c.cfg.Others.AskStatus(ctx, m.ID, []engine.UUID{c.id})
				if r := reports[c.id]; r.Incarnation == info.Incarnation {
					status = r.Status
				}
			}
			answers <- status
		}()
	}
	out := map[engine.NodeID]memberEra{}
	for range members {
		if s := <-answers; s.Node != "" && s.Role != engine.RoleStopped.String() {
			out[s.Node] = memberEra{s.Era, s.Machine.State == "quarantined" || s.Machine.State == service.MachineRewritten}
		}
	}
	return out
}

func (c *course) tell(ctx context.Context, cmd catalogue.Command) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.CallTimeout)
	defer cancel()
	cmd.Op, cmd.ID, cmd.Incarnation = catalogue.OpSwitch, c.id, c.hosted.Record().Group.Incarnation
	_, err := c.cfg.Change(ctx, cmd)
	return err
}
