package builds

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// A build is deleted in two steps, each after Config.Grace. The leader of the system group takes it out of
// the catalogue, and then each node deletes its file. A deploy that sends it again restarts both periods. An
// upgrade that slips in between lists it again (catalogue.State.noteUpgrade) while the files are still there.

const (
	programTicks = 3
	// refetchTicks is the pause before a build is looked for again.
	refetchTicks = 30
)

// SyncFiles fetches the builds of this node's groups before a replica needs them, so that the copies stay many
// while members change. It deletes the files that the catalogue does not list.
func (rg *Registry) SyncFiles(ctx context.Context) {
	var looks map[listing]fetchAttempt
	for notify.Sleep(ctx, programTicks*rg.cfg.Tick) {
		resources.AwaitDisk(ctx, func() {
			if rg.cfg.Signers != nil {
				looks = rg.fetchMissing(ctx, rg.auditKeys(), looks)
			}
			if err := rg.store.Sweep(rg.neededFiles, rg.cfg.Grace, func() bool { return rg.isUpToDate(ctx) }); err != nil {
				rg.cfg.Log.Debug("programs that are no longer needed could not be deleted", "err", err)
			}
		})
	}
}

// isUpToDate reports whether the newest catalogue lists no other builds than this node knew of.
func (rg *Registry) isUpToDate(ctx context.Context) bool {
	before := rg.neededFiles()
	return rg.cfg.Catalogue.Renew(ctx) && slices.Equal(before, rg.neededFiles())
}

// A listing is a build in the catalogue, until it is sent again or stops running.
type listing struct {
	programs.Ref
	changed uint64
}

func listingOf(p catalogue.Program) listing {
	return listing{programs.Ref{Group: p.Group, Machine: p.Machine}, p.Changed}
}

// A fetchAttempt is when fetchMissing has last looked for a program.
type fetchAttempt struct {
	at     time.Time
	failed bool
}

// fetchMissing also gets the new signatures of builds whose key was removed. It passes over those whose newest
// key is not allowed: a replica that needs one asks for it.
func (rg *Registry) fetchMissing(ctx context.Context, signers programs.Signers, before map[listing]fetchAttempt) map[listing]fetchAttempt {
	looks := map[listing]fetchAttempt{}
	for _, p := range slices.Backward(rg.cfg.Views.Get().State.Programs) {
		if rg.cfg.Replicas.All().ByName[p.Group] == nil || p.Key != "" && signers.CheckKey(p.Key, programs.NameOf(p.Machine)) != nil || ctx.Err() != nil {
			continue
		}
		l := listingOf(p)
		if looks[l] = before[l]; time.Since(before[l].at) < refetchTicks*rg.cfg.Tick {
			continue
		}
		_, err := rg.allowedHead(ctx, l.Ref, signers)
		if looks[l] = (fetchAttempt{time.Now(), err != nil}); err != nil && !before[l].failed {
			rg.cfg.Log.Warn("this node has no copy of a program with a signature that it allows", "group", p.Group, "machine", p.Machine, "err", err)
		}
	}
	return looks
}

// neededFiles returns the catalogue's programs. A recovery may have lost the newest of those, so it adds all of a
// group whose replica runs another one, or does not say.
func (rg *Registry) neededFiles() (needed []programs.Ref) {
	s := rg.cfg.Views.Get().State
	for _, p := range s.Programs {
		needed = append(needed, programs.Ref{Group: p.Group, Machine: p.Machine})
	}
	listed := len(needed)
	for group, r := range rg.cfg.Replicas.All().ByName {
		if machine := r.RunningMachine(); machine == "" || service.IsDeployed(machine) && s.Program(group, machine) == nil {
			needed = append(needed, programs.Ref{Group: group})
		}
	}
	slices.SortFunc(needed[listed:], func(a, b programs.Ref) int { return strings.Compare(a.Group, b.Group) })
	return needed
}

// DiscardOld takes builds out of the catalogue, while this node leads the system group.
func (rg *Registry) DiscardOld(ctx context.Context) {
	var since map[listing]time.Time
	for notify.Sleep(ctx, rg.cfg.Grace/10) {
		before, v := since, rg.cfg.Views.Get()
		since = map[listing]time.Time{}
		if system := rg.cfg.Replicas.Live(rg.cfg.Identity.SystemID()); system == nil || system.MustLead() != nil {
			continue
		}
		reports := map[string]health.Reports{}
		for _, p := range v.State.Superseded() {
			key := listingOf(p)
			if since[key] = before[key]; since[key].IsZero() {
				since[key] = time.Now()
			}
			if time.Since(since[key]) < rg.cfg.Grace {
				continue
			}
			g := v.ByName[p.Group]
			if g != nil && reports[g.Name] == nil {
				reports[g.Name] = rg.cfg.Survey.GroupReports(ctx, &g.GroupInfo)
			}
			if g != nil && health.NeedsProgram(g, p, reports[g.Name]) {
				continue
			}
			if _, err := rg.cfg.Catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpDiscard, Program: &p}); err != nil {
				break // the next round tries again
			}
			rg.cfg.Log.Info("a program is no longer needed", "group", p.Group, "machine", p.Machine)
		}
	}
}
