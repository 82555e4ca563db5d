package framework

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A program is deleted in two steps, each after DeployConfig.Grace. The leader of the system group takes it out of
// the catalogue, and then each node deletes its file. A deploy that sends it again restarts both periods. An
// upgrade that slips in between lists it again (catalogue.State.noteUpgrade) while the files are still there.

const (
	programTicks = 3
	// refetchTicks is the pause before a program is looked for again.
	refetchTicks = 30
)

// keepFiles fetches the programs of this node's groups before a replica needs them, so that the copies stay many
// while members change. It deletes the files that the catalogue does not list.
func (d *depot) keepFiles(ctx context.Context) {
	var looks map[listing]look
	for notify.Sleep(ctx, programTicks*d.cfg.Tick) {
		room.AwaitDisk(ctx, func() {
			if d.cfg.Deploy.Signers != nil {
				looks = d.fetchLacking(ctx, d.judgeKeys(), looks)
			}
			if err := d.store.Sweep(d.neededFiles, d.cfg.Deploy.Grace, func() bool { return d.isUpToDate(ctx) }); err != nil {
				d.log.Debug("programs that are no longer needed could not be deleted", "err", err)
			}
		})
	}
}

// isUpToDate reports whether the newest catalogue lists no other programs than this node knew of.
func (d *depot) isUpToDate(ctx context.Context) bool {
	before := d.neededFiles()
	return d.catalogue.renew(ctx) && slices.Equal(before, d.neededFiles())
}

// runningMachine returns the machine of this node's replica; "" if that is unknown.
func (r *hosted) runningMachine() string {
	if g := r.live.Load(); g != nil {
		return g.Status().Machine.Machine
	}
	return ""
}

// judgeKeys publishes which running programs have a key that is no longer allowed. It returns the signers.
func (d *depot) judgeKeys() programs.Signers {
	status := &service.DeployStatus{System: programs.ThisSystem}
	defer d.survey.deploy.Store(status)
	signers, err := d.cfg.Deploy.Signers()
	if err != nil {
		status.SignersErr = service.ValidText(err.Error())
		return nil
	}
	if err := signers.Ignored(); err != nil {
		status.SignersIgnored = service.ValidText(err.Error())
	}
	for group, r := range d.replicas.all().byName {
		if machine := r.runningMachine(); service.IsDeployed(machine) {
			if h, err := d.store.Head(programs.Ref{Group: group, Machine: machine}); err == nil && signers.Check(h) != nil {
				status.Disallowed = append(status.Disallowed, service.Program{Group: group, Machine: machine, Key: h.Key()})
			}
		}
	}
	slices.SortFunc(status.Disallowed, func(a, b service.Program) int { return strings.Compare(a.Group, b.Group) })
	return signers
}

// A listing is a program in the catalogue, until it is sent again or stops running.
type listing struct {
	programs.Ref
	changed uint64
}

func listingOf(p catalogue.Program) listing {
	return listing{programs.Ref{Group: p.Group, Machine: p.Machine}, p.Changed}
}

// A look is when fetchLacking has last looked for a program.
type look struct {
	at     time.Time
	failed bool
}

// fetchLacking also gets the new signatures of programs whose key was removed. It passes over those whose newest
// key is not allowed: a replica that needs one asks for it.
func (d *depot) fetchLacking(ctx context.Context, signers programs.Signers, before map[listing]look) map[listing]look {
	looks := map[listing]look{}
	for _, p := range slices.Backward(d.views.Get().State.Programs) {
		if d.replicas.all().byName[p.Group] == nil || p.Key != "" && signers.CheckKey(p.Key, programs.NameOf(p.Machine)) != nil || ctx.Err() != nil {
			continue
		}
		l := listingOf(p)
		if looks[l] = before[l]; time.Since(before[l].at) < refetchTicks*d.cfg.Tick {
			continue
		}
		_, err := d.allowedHead(ctx, l.Ref, signers)
		if looks[l] = (look{time.Now(), err != nil}); err != nil && !before[l].failed {
			d.log.Warn("this node has no copy of a program with a signature that it allows", "group", p.Group, "machine", p.Machine, "err", err)
		}
	}
	return looks
}

// neededFiles returns the catalogue's programs. A recovery may have lost the newest of those, so it adds all of a
// group whose replica runs another one, or does not say.
func (d *depot) neededFiles() (needed []programs.Ref) {
	s := d.views.Get().State
	for _, p := range s.Programs {
		needed = append(needed, programs.Ref{Group: p.Group, Machine: p.Machine})
	}
	listed := len(needed)
	for group, r := range d.replicas.all().byName {
		if machine := r.runningMachine(); machine == "" || service.IsDeployed(machine) && s.Program(group, machine) == nil {
			needed = append(needed, programs.Ref{Group: group})
		}
	}
	slices.SortFunc(needed[listed:], func(a, b programs.Ref) int { return strings.Compare(a.Group, b.Group) })
	return needed
}

// discardOld takes programs out of the catalogue, while this node leads the system group.
func (d *depot) discardOld(ctx context.Context) {
	var since map[listing]time.Time
	for notify.Sleep(ctx, d.cfg.Deploy.Grace/10) {
		before, v := since, d.views.Get()
		since = map[listing]time.Time{}
		if system := d.replicas.live(d.identity.systemID()); system == nil || system.MustLead() != nil {
			continue
		}
		reports := map[string]health.Reports{}
		for _, p := range v.State.Superseded() {
			key := listingOf(p)
			if since[key] = before[key]; since[key].IsZero() {
				since[key] = time.Now()
			}
			if time.Since(since[key]) < d.cfg.Deploy.Grace {
				continue
			}
			g := v.ByName[p.Group]
			if g != nil && reports[g.Name] == nil {
				reports[g.Name] = d.survey.reportsOn(ctx, &g.GroupInfo)
			}
			if g != nil && health.NeedsProgram(g, p, reports[g.Name]) {
				continue
			}
			if _, err := d.catalogue.change(ctx, catalogue.Command{Op: catalogue.OpDiscard, Program: &p}); err != nil {
				break // the next round tries again
			}
			d.log.Info("a program is no longer needed", "group", p.Group, "machine", p.Machine)
		}
	}
}
