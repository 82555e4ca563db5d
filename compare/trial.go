package compare

import (
	"context"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/topology"
)

// loseSite is the one fault that is injected in several places.
const loseSite = "lose-site"

// trial is a fault in its place. Each has its own [Fault] in the Result.
type trial struct {
	*faultKind
	// site is the site that loseSite takes away. It is "" for other faults, and without a layout.
	site string
	// brief ends the fault as soon as writes go on.
	brief bool
}

// name is for Fault.Name and Breakable.Break: "kill-leader", "lose-site east".
func (t trial) name() string { return strings.TrimSpace(t.faultKind.name + " " + t.site) }

// trialNamed is the inverse of trial.name. It ignores EqualTimeouts.
func trialNamed(name string) trial {
	kind, site, _ := strings.Cut(strings.TrimSuffix(name, EqualTimeouts), " ")
	return trial{faultKind: faultNamed(kind), site: site}
}

// faultNamed returns an empty kind for a name that this release does not know, as in the Result of a later one.
func faultNamed(name string) *faultKind {
	if i := slices.IndexFunc(faultKinds, func(k faultKind) bool { return k.name == name }); i >= 0 {
		return &faultKinds[i]
	}
	return &faultKind{name: name}
}

// trials returns what is injected for the named faults. A site whose loss needs a person is left out: there is nothing to time.
// So is a power cut, which has rounds of its own.
func (w Work) trials(faults []string) (out []trial) {
	for _, name := range faults {
		if name == powerCut {
			continue
		}
		if name != loseSite || w.Layout == nil {
			out = append(out, trial{faultKind: faultNamed(name)})
			continue
		}
		for _, loss := range w.Layout.Losses() {
			if loss.Remedy == "" {
				out = append(out, trial{faultKind: faultNamed(name), site: loss.Site})
			}
		}
	}
	return out
}

// neededFor returns the sites in which a fault is not injected, because the group needs them.
func (w Work) neededFor(k *faultKind) (sites []string) {
	if k.name != loseSite || w.Layout == nil {
		return nil
	}
	for _, loss := range w.Layout.Losses() {
		if loss.Remedy != "" {
			sites = append(sites, loss.Site)
		}
	}
	return sites
}

// hitsLeader is false for the loss of a standby.
func (w Work) hitsLeader(t trial) bool {
	return t.site == "" || w.Layout == nil || w.Layout.site(t.site).votes()
}

// clientsOf returns the sites whose clients take part in a trial.
func (w Work) clientsOf(t trial) []topology.Clients {
	if w.Layout == nil {
		return []topology.Clients{{Share: 1}}
	}
	return w.Layout.topology().Without(t.site).Clients
}

// try places the leader and the clients for a trial, and injects it. A site is lost with the leader in it, which is the worst case.
func (s *stage) try(ctx context.Context, t trial) (FaultRound, error) {
	w, leader := s.keys.work, s.home()
	if t.site != "" && w.hitsLeader(t) {
		leader = t.site
	}
	err := s.leadFrom(ctx, leader)
	if err != nil {
		return FaultRound{}, err
	}
	if t.site == "" {
		return s.fault(ctx, t, s.client)
	}
	from, err := s.sites.clientsIn(w.clientsOf(t))
	if err != nil {
		return FaultRound{}, err
	}
	defer from.Close()
	return s.fault(ctx, t, from)
}

// faults injects the faults one after the other into the given cluster. In the results, the
// given suffix is appended to each name.
func (r *run) faults(ctx context.Context, s *stage, trials []trial, suffix string) error {
	for _, t := range trials {
		if ctx.Err() != nil {
			return nil
		}
		name := t.name() + suffix
		r.doing("%s: %s", s.engine, name)
		round, err := s.try(ctx, t)
		if err != nil || ctx.Err() != nil {
			return err
		}
		f := r.faultOf(s.engine, name)
		f.Rounds = append(f.Rounds, round)
		r.found("%s: %s: %s", s.engine, name, round.brief())
		r.advance(r.Work.trialTakes(t))
	}
	return nil
}

// faultOf returns an engine's result for a fault. If there is none yet, it adds an empty one.
func (r *run) faultOf(engine, name string) *Fault {
	for i := range r.result.Faults {
		if f := &r.result.Faults[i]; f.Engine == engine && f.Name == name {
			return f
		}
	}
	r.result.Faults = append(r.result.Faults, Fault{Engine: engine, Name: name})
	return &r.result.Faults[len(r.result.Faults)-1]
}
