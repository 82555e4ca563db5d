package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	// ZoneIsOutlived is the check of LoseZones.
	ZoneIsOutlived = `"no problem" outlives the loss of a zone`
	// ZoneKind is the step that takes a zone away among the faults. LoseZones looks for it too.
	ZoneKind = "a zone fails"

	zoneOutlived = "a group outlives the loss of a zone"
	rebalanced   = "a rebalance moves a replica"
	tieChanged   = "a group is tied or untied"
)

// ZoneKinds returns the failure of a zone, and the operator's commands about placement.
func ZoneKinds(o *Operator) []world.Kind {
	return []world.Kind{
		task(ZoneKind, 4, 2, time.Second, 25*time.Second, o.failZone),
		task("rebalance", 6, 2, 50*time.Millisecond, 30*time.Second, func(ctx context.Context, r *rand.Rand) {
			_ = o.run(ctx, r, o.rebalance())
		}),
		task("tie a group", 10, 3, 10*time.Millisecond, 10*time.Second, o.changeTie),
	}
}

// ZoneCounters returns the names of what this file counts.
func ZoneCounters() []string { return []string{zoneOutlived, rebalanced, tieChanged} }

// zones returns the zones of the cluster's nodes, sorted.
func (o *Operator) zones() (names []string) {
	for _, c := range o.nodes() {
		if c.Zone() != "" {
			names = append(names, c.Zone())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// cutPower switches a zone off until the result is called.
func (o *Operator) cutPower(zone string) (restore func()) {
	o.w.Say("fault", "%s loses its power", zone)
	var releases []func()
	for _, c := range o.w.Computers {
		if c.Zone() == zone {
			releases = append(releases, c.Hold())
			c.PowerCut()
		}
	}
	return func() {
		o.w.Say("fault", "%s has power again", zone)
		for _, release := range releases {
			release()
		}
	}
}

func (o *Operator) failZone(ctx context.Context, r *rand.Rand) {
	if zones := o.zones(); len(zones) > 0 {
		defer o.cutPower(plan.OneOf(r, zones...))()
		<-ctx.Done()
	}
}

func (o *Operator) rebalance() command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		for {
			step, err := cl.Rebalance(ctx, false)
			for _, m := range step.GetMoves() {
				o.w.Say("operator", "%s has moved from %q to %v: %s", m.GetGroup(), m.GetFrom(), m.GetTo(), m.GetPurpose())
				o.w.Count(rebalanced)
			}
			if err != nil || step.GetDone() {
				return err
			}
		}
	}, "rebalance")
}

func (o *Operator) changeTie(ctx context.Context, r *rand.Rand) {
	if s := o.anyGroup(ctx, r); s != nil {
		tied := !s.GetHealth().GetTied()
		verb := map[bool]string{true: "tie", false: "untie"}[tied]
		set := func(ctx context.Context, cl *client.Client) error { return cl.Group(nameOf(s)).SetTied(ctx, tied) }
		o.count(tieChanged, o.run(ctx, r, commandf(set, "group %s %s", verb, nameOf(s))))
	}
}

// isPlacementNote reports whether a problem's text is that of a note on where a group's replicas are. No command
// should mend those: nodes or zones are lacking, or the operator has tied the group.
func isPlacementNote(s *pb.GroupStatusResponse, text string) bool {
	return slices.ContainsFunc(s.GetHealth().GetProblems(), func(p *pb.Problem) bool {
		placement := slices.Contains([]string{"needs-zone", "system-too-small", "group-too-small", "zone-without-catalogue"}, p.GetName())
		return placement && p.GetText() == text && p.GetSeverity() == string(service.Note)
	})
}

// asksForRebalance is true only where automatic moves are off. Elsewhere the cluster must come back by itself.
func asksForRebalance(problem string) bool {
	return strings.Contains(problem, "'diarchy rebalance --auto on'")
}

// LoseZones switches each zone off in turn, in a cluster that has come back, if the plan has a zone fail.
// The groups that had neither a problem nor a note must go on, and so must those that did not say that they need it.
func (o *Operator) LoseZones() {
	i := o.stepOf(ZoneKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	for _, zone := range o.zones() {
		end := o.w.Steps.Begin()
		o.loseZone(r, zone)
		end()
		select {
		case <-o.w.Failed():
			return
		default:
			o.Mend()
		}
	}
}

func (o *Operator) loseZone(r *rand.Rand, zone string) {
	cl := o.client(r)
	defer cl.Close()
	asked := time.Now()
	all, _ := statuses(context.Background(), cl)
	defer o.cutPower(zone)()
	var judging sync.WaitGroup
	defer judging.Wait()
	for _, s := range all {
		h := s.GetHealth()
		spared := h.GetServes() && len(problems(s)) == 0 && !slices.Contains(h.GetNeedsZones(), zone)
		if s == nil || len(s.GetProblems()) > 0 && !spared {
			continue
		}
		judging.Go(func() {
			err := write(context.Background(), cl, s.GetInfo(), outage)
			if o.count(zoneOutlived, err); err != nil && o.undisturbed(asked) {
				o.w.Fail(ZoneIsOutlived, "%s takes no write without %s: %v", nameOf(s), zone, err)
			}
		})
	}
}
