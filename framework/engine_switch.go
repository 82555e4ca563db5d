package framework

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/purge"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/operation"
)

// SwitchEngine implements Service. It only enters the switch into the catalogue. The replicas do the
// rest: see package engineswitch.
func (n *Node) SwitchEngine(ctx context.Context, group string, r service.SwitchRequest) (service.SwitchReport, error) {
	asking, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(asking)
	t, err := n.catalogue.Resolve(asking, group)
	if err != nil {
		return service.SwitchReport{}, err
	}
	if r.Cancel {
		return n.cancelSwitch(asking, t.Info, r)
	}
	rep := service.SwitchReport{From: t.Info.EngineSettings(), To: wantedSettings(t.Info.EngineSettings(), r)}
	if err := n.checkSettings(t.Info, rep.To); err != nil {
		return rep, err
	}
	switch w := t.Info.Switch; {
	case w == nil && rep.To.Equal(rep.From):
		rep.Finished = true
		return rep, nil
	case w == nil || !w.Settings.Equal(rep.To):
		status := n.survey.GroupStatus(asking, t.Info)
		if rep.Obstacles = n.obstacles(asking, &status, rep.To, false); len(rep.Obstacles) > 0 && !r.DryRun {
			return rep, engine.ErrConflict.Because("group %q cannot switch now, and nothing was changed: %s", group, strings.Join(rep.Obstacles, "; "))
		}
		if !r.DryRun {
			err = n.beginSwitch(asking, &status, rep.To, false)
		}
	}
	if err == nil && r.Wait && !r.DryRun {
		err = n.awaitSwitch(ctx, t.Info, rep.To)
		rep.Finished = err == nil
	}
	return rep, n.router.ClientError(err)
}

func wantedSettings(now service.EngineSettings, r service.SwitchRequest) service.EngineSettings {
	to := service.EngineSettings{Engine: cmp.Or(r.Engine, now.Engine), Durability: cmp.Or(r.Durability, now.Durability), Options: map[string]string{}}
	if to.Engine == now.Engine {
		maps.Copy(to.Options, now.Options)
	}
	maps.Copy(to.Options, r.Options)
	if maps.DeleteFunc(to.Options, func(_, value string) bool { return value == "" }); len(to.Options) == 0 {
		to.Options = nil
	}
	return to
}

// checkSettings returns an error for settings that can never work.
func (n *Node) checkSettings(info *service.GroupInfo, to service.EngineSettings) error {
	if info.System {
		return engine.ErrInvalid.Because("the system group cannot switch its engine")
	}
	spec := info.GroupSpec
	spec.SetEngineSettings(to)
	return n.cfg.checkEngine(spec)
}

// obstacles returns what stands in the way of a switch at present.
func (n *Node) obstacles(ctx context.Context, s *service.GroupStatus, to service.EngineSettings, isPurge bool) (all []string) {
	v := n.views.Get()
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	if err := v.NeedsLevel("a switch", level.Eras); err != nil {
		add("%s", engine.AsError(err).Message)
	}
	g := cmp.Or(v.ByID[s.ID], &catalogue.Group{GroupInfo: s.GroupInfo})
	if err := checkPartialEngine(v, to.Engine, n.cfg.Engines[to.Engine], g); err != nil {
		add("%s", err)
	}
	switch busy := operation.Blocker(operation.EngineSwitch, g, s); {
	case busy == operation.EngineSwitch && !g.Switch.ChangesMembers():
		add("a switch to %s is under way", g.Switch.Settings.Engine)
	case s.Leader == "":
		add("the group has no leader")
	case busy != operation.None, !s.Membership.Committed, !slices.Equal(service.SortedIDs(peercalls.MemberIDs(s.Membership)), s.Placed):
		add("its members are being changed")
	}
	nodes := n.survey.AskCluster(ctx, v.State, nil)
	switched := s.GroupSpec
	switched.SetEngineSettings(to)
	isStopped := func(r service.ReplicaStatus) bool { return !r.Reachable || r.Err != "" || r.Era.Outside }
	running := len(slices.DeleteFunc(slices.Clone(s.Replicas), isStopped))
	goesOnWithout := g.SwitchesByMajority(v.State) && !isPurge && running > len(s.Replicas)/2
	for _, r := range s.Replicas {
		switch unable := placer.CannotRun(v.State, r.Node, nodes[r.Node].Info, switched); {
		case !r.Reachable && nodes[r.Node].Reached:
			add("node %s has not started its replica yet: retry in a moment", r.Name)
		case isStopped(r) && goesOnWithout:
			continue
		case isStopped(r) && g.HasFixedMembers(v.State):
			add("the replica on %s does not run, and every member must take part: start it; its engine cannot replace it, so if it is permanently lost, "+
				"stop the group's writers, run 'diarchy group snapshot save %s FILE', restore that into a new group, and destroy this one", r.Name, s.Name)
		case isStopped(r):
			add("the replica on %s does not run, and every member must take part: start it, or replace it", r.Name)
		case r.Machine.State != "running" && r.Machine.State != "slow":
			add("the machine on %s is %s", r.Name, r.Machine.State)
		case r.Machine.SnapshotFailure != nil:
			add("the machine on %s cannot write its state, and only a snapshot can replace the old engine's log", r.Name)
		case unable != "":
			add("%s", unable)
		}
		if lacks := resources.LacksForSwitch(nodes[r.Node].Info, s.GroupSpec); lacks != "" {
			add("%s", lacks)
		}
	}
	// Only an attempt tells whether a machine has snapshots. The state of a group that has taken none is small.
	if len(all) == 0 && !slices.ContainsFunc(s.Replicas, func(r service.ReplicaStatus) bool { return r.Snapshot != 0 }) {
		if _, err := n.Backup(ctx, s.Name, io.Discard); errors.Is(err, engine.ErrUnsupported) {
			add("its machine has no snapshots, and only a snapshot can replace the old engine's log")
		} else if errors.Is(err, engine.ErrConflict) {
			add("its machine cannot write its state, and only a snapshot can replace the old engine's log")
		}
	}
	return all
}

func (n *Node) beginSwitch(ctx context.Context, s *service.GroupStatus, to service.EngineSettings, isPurge bool) error {
	w := &service.Switch{To: s.NextEra(), Settings: to, Members: s.Membership.Members, Purge: isPurge}
	known, err := n.catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.Prepared, ID: s.ID, Eras: &service.Eras{Switch: w}, Nodes: s.Placed})
	if err == nil && !known {
		return switchGoesOn(s.Name)
	}
	return err
}

func switchGoesOn(group string) error {
	return engine.ErrMaybe.Because("the switch has begun, and the cluster goes on with it by itself: see 'diarchy group status %s'", group)
}

func (n *Node) awaitSwitch(ctx context.Context, before *service.GroupInfo, to service.EngineSettings) error {
	err := switchGoesOn(before.Name)
	n.catalogue.Await(ctx, func(v *view.View) bool {
		switch g := v.ByID[before.ID]; {
		case g == nil:
			err = engine.ErrNoSuchGroup.Because("group %q was destroyed", before.Name)
		case g.Era.Number > before.Era.Number:
			err = nil
		case g.Switch == nil || !g.Switch.Settings.Equal(to):
			err = engine.ErrConflict.Because("the switch of group %q was called off, and the group runs as before: %s", g.Name, cmp.Or(g.CalledOff, "see the leader's log"))
		default:
			return false
		}
		return true
	})
	return err
}

func (n *Node) cancelSwitch(ctx context.Context, info *service.GroupInfo, r service.SwitchRequest) (service.SwitchReport, error) {
	rep := service.SwitchReport{From: info.EngineSettings(), To: info.EngineSettings(), Finished: true}
	switch {
	case r.Engine != "" || r.Durability != "" || len(r.Options) > 0 || r.DryRun:
		return rep, engine.ErrInvalid.Because("calling a switch off takes no settings, and has no dry run")
	case info.Switch == nil:
		return rep, nil
	}
	eras := &service.Eras{Switch: info.Switch, CalledOff: "an operator asked for it"}
	_, err := n.catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.CalledOff, ID: info.ID, Eras: eras})
	rep.Finished = err == nil
	return rep, n.router.ClientError(err)
}

// Purge implements Service.
func (n *Node) Purge(ctx context.Context, group string, dryRun bool) (service.PurgeReport, error) {
	return n.purger.Purge(ctx, group, dryRun)
}

// newPurger connects a purge with the switch, which gives it a new era.
func newPurger(n *Node) *purge.Purger {
	return purge.New(purge.Config{
		ID: n.cfg.ID, Name: n.cfg.Name, CallTimeout: n.cfg.CallTimeout, Dir: n.dir, SharedLog: n.sharedLog, Views: n.views, Others: n.peerCalls,
		Replicas: n.replicas, Survey: n.survey, Router: n.router, Catalogue: n.catalogue, CheckStates: n.CheckStates, Log: n.log,
		Obstacles: func(ctx context.Context, s *service.GroupStatus) []string {
			return n.obstacles(ctx, s, s.EngineSettings(), true)
		},
		NewEra: func(ctx context.Context, s *service.GroupStatus) error {
			asking, cancel := context.WithTimeout(ctx, changeTimeout)
			defer cancel()
			if err := n.beginSwitch(asking, s, s.EngineSettings(), true); err != nil {
				return err
			}
			return n.awaitSwitch(ctx, &s.GroupInfo, s.EngineSettings())
		},
	})
}
