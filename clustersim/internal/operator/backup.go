package operator

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
)

// The checks of backups.
const (
	BackupIsWhole  = "a backup has all that was acknowledged"
	RestoreIsExact = "a restore gives the backup's state"
	DiscardIsSaved = "what a restore discards is saved"
	ClusterReturns = "a lost cluster can be restored"
)

// The counters of backups.
const (
	groupSaved       = "a group is backed up"
	groupRestored    = "a group is restored"
	restoreUncertain = "a restore ends without a clear result"
	clusterRestored  = "a backup of the cluster is restored"
)

// moment is a state of a group.
type moment struct {
	history ledger.ID
	number  uint64
}

// beginBackup returns the check of a backup that begins now.
func (o *Operator) beginBackup(group string) (check func(saved moment)) {
	l := o.w.Ledger
	var acknowledged []moment
	for _, h := range l.Histories(group) {
		acknowledged = append(acknowledged, moment{h, l.Acknowledged(h)})
	}
	return func(saved moment) {
		o.w.Count(groupSaved)
		i := slices.IndexFunc(acknowledged, func(m moment) bool { return m.history == saved.history })
		if i < 0 { // the history has begun since
			return
		}
		for _, m := range acknowledged[i:] {
			replaced := m.history != saved.history && m.number > 0 && l.Identity(m.history) == l.Identity(saved.history)
			if replaced || m.history == saved.history && m.number > saved.number {
				o.w.Fail(BackupIsWhole, "the backup of %s ends at %d of history %x, but %d of history %x was acknowledged before it began",
					group, saved.number, saved.history[:4], m.number, m.history[:4])
			}
		}
	}
}

// checkRestore checks that a new history has the backup's state, and nothing that has followed it.
func (o *Operator) checkRestore(group string, saved moment, restored ledger.ID) {
	o.w.Count(groupRestored)
	l := o.w.Ledger
	want, got := l.At(saved.history, saved.number), l.From(restored, saved.number)
	if want != nil && got != nil && (got[0] != want || len(got) > 1 && l.Has(saved.history, got[1])) {
		o.w.Fail(RestoreIsExact, "the backup has the state %s, but %s goes on from %v", want, group, got[:min(2, len(got))])
	}
}

// checkSaved checks that the file of a restore or a revert has every acknowledged command of the history that it has ended.
func checkSaved(w *world.World, group string, begun ledger.ID, file string, lastNumber uint64) {
	l := w.Ledger
	all := l.Histories(group)
	i := slices.Index(all, begun)
	if file == "" || i < 1 || l.Identity(all[i-1]) != l.Identity(begun) {
		return
	}
	if acknowledged := l.Acknowledged(all[i-1]); acknowledged > lastNumber {
		w.Fail(DiscardIsSaved, "%s has acknowledged command %d, and %s ends with %d", group, acknowledged, file, lastNumber)
	}
}

// restoreInto restores a group's backup, also if the present state cannot be saved: groups in memory and on full disks get restores too.
func restoreInto(ctx context.Context, w *world.World, cl *client.Client, group, from string, file io.Reader) (*pb.SnapshotReport, error) {
	w.Ledger.Expect(ledger.Restore, group)
	report, err := cl.Group(group).Restore(ctx, file, client.RestoreOptions{FromGroup: from, AcceptLoss: true})
	if begun, none := engine.ParseUUID(report.GetHistory()); none == nil {
		checkSaved(w, group, begun, report.GetKept(), report.GetKeptNumber())
	}
	return report, err
}

// saveAndRestoreGroup restores a group's backup into it, into another group, or into a new one.
func (o *Operator) saveAndRestoreGroup(ctx context.Context, r *rand.Rand) {
	w := o.w
	from := plan.OneOf(r, w.Ledger.Groups()...)
	var file bytes.Buffer
	var saved moment
	check := o.beginBackup(from)
	if o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		report, err := cl.Group(from).SaveSnapshot(ctx, &file)
		saved.history, _ = engine.ParseUUID(report.GetHistory())
		saved.number = report.GetNumber()
		return err
	}, "group snapshot save %s", from)) != nil {
		return
	}
	check(saved)

	fresh := plan.DrawGroup(r, fmt.Sprintf("r%d", r.IntN(1000)), w.Plan.Setup.Nodes, w.Engines)
	fresh.Replicas = min(3, w.Plan.Setup.Nodes) // see world.Margin
	to := plan.OneOf(r, from, from, plan.OneOf(r, w.Ledger.Groups()...), fresh.Name)
	if to == fresh.Name {
		w.Ledger.Expect(ledger.Create, to)
	}
	if !world.Sleep(ctx, plan.Spread(r, time.Millisecond, 3*time.Second)) || to == fresh.Name && o.run(ctx, r, o.create(fresh)) != nil {
		return
	}
	ctx, interrupt := context.WithTimeout(ctx, plan.OneOf(r, time.Hour, time.Hour, plan.Spread(r, time.Millisecond, 200*time.Millisecond)))
	defer interrupt()
	_ = o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		report, err := restoreInto(ctx, w, cl, to, from, &file)
		if history, none := engine.ParseUUID(report.GetHistory()); none == nil {
			o.checkRestore(to, saved, history)
		} else if client.HappenedOf(err) == client.Maybe {
			w.Count(restoreUncertain)
		}
		return err
	}, "group snapshot restore %s (the backup of %s at %d)", to, from, saved.number))
}

// saveAndRestoreCluster restores a whole backup into the running cluster. That brings destroyed
// groups back, and replaces the data of some others.
func (o *Operator) saveAndRestoreCluster(ctx context.Context, r *rand.Rand) {
	b := o.saveCluster(ctx, r)
	if b != nil && world.Sleep(ctx, plan.Spread(r, time.Millisecond, 5*time.Second)) {
		_ = b.restore(ctx, r, slices.DeleteFunc(slices.Clone(b.groups), func(string) bool { return r.IntN(2) == 0 }))
	}
}

// clusterBackup is a backup of a cluster. It is also the backup.Cluster that checks each group.
type clusterBackup struct {
	*framework.Node
	o       *Operator
	process *world.Process // that has Node

	file   bytes.Buffer
	groups []string // without the system group
	saved  map[string]moment
}

// connect chooses the node to work through.
func (b *clusterBackup) connect(r *rand.Rand) bool {
	b.process, b.Node = plan.OneOf(r, b.o.w.Computers[:b.o.w.Plan.Setup.Nodes]...).Running()
	return b.process != nil
}

// saveCluster returns nil if it has no complete backup.
func (o *Operator) saveCluster(ctx context.Context, r *rand.Rand) *clusterBackup {
	b := &clusterBackup{o: o, saved: map[string]moment{}}
	if !b.connect(r) {
		return nil
	}
	summary, err := backup.Save(ctx, b, &b.file, backup.SaveOptions{})
	if err == nil {
		err = summary.Missing()
	}
	o.w.Say("operator", "diarchy backup save, through %s: groups %v, error %v", b.process.Computer.Name, b.groups, err)
	if err != nil || !b.process.Alive() {
		return nil
	}
	return b
}

// restore reports whether it has restored or kept every group.
func (b *clusterBackup) restore(ctx context.Context, r *rand.Rand, replace []string) bool {
	if !b.connect(r) {
		return false
	}
	b.o.w.Say("operator", "diarchy backup restore --confirm %v, through %s", replace, b.process.Computer.Name)
	outcomes, err := backup.Restore(ctx, b, bytes.NewReader(b.file.Bytes()), backup.RestoreOptions{Replace: replace, AcceptLoss: true, Access: new(false), InheritAccess: true})
	b.o.w.Say("operator", "diarchy backup restore: %v, error %v", outcomes, err)
	if err != nil || slices.ContainsFunc(outcomes, func(o backup.Outcome) bool { return o.Result == backup.Failed }) {
		return false
	}
	b.o.w.Count(clusterRestored)
	return true
}

// Backup implements backup.Cluster.
func (b *clusterBackup) Backup(ctx context.Context, group string, to io.Writer) (service.SnapshotReport, error) {
	check := b.o.beginBackup(group)
	report, err := b.Node.Backup(ctx, group, to)
	if err == nil && b.process.Alive() && group != service.SystemGroup {
		b.groups, b.saved[group] = append(b.groups, group), moment{report.History, report.Number}
		check(b.saved[group])
	}
	return report, err
}

// CreateGroup implements backup.Cluster.
func (b *clusterBackup) CreateGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	b.o.w.Ledger.Expect(ledger.Create, spec.Name)
	return b.Node.CreateGroup(ctx, spec)
}

// Restore implements backup.Cluster.
func (b *clusterBackup) Restore(ctx context.Context, group string, from io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	l := b.o.w.Ledger
	if group == service.SystemGroup {
		for _, name := range l.Groups() {
			l.Expect(ledger.Create, name)
		}
		return b.Node.Restore(ctx, group, from, o)
	}
	l.Expect(ledger.Restore, group)
	report, err := b.Node.Restore(ctx, group, from, o)
	if err == nil && b.process.Alive() {
		b.o.checkRestore(group, b.saved[group], report.History)
		checkSaved(b.o.w, group, report.History, report.Kept, report.KeptNumber)
	}
	return report, err
}
