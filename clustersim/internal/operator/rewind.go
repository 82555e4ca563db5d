package operator

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// The checks of the continuous backup.
const (
	RewindIsExact    = "a restore to a point gives the ledger's state"
	ArchiveCatchesUp = "the continuous backup catches up"
)

// The counters of the continuous backup.
const (
	rewound    = "a group is restored to a point"
	archiveGap = "the continuous backup has a gap"
)

// RewindCounters returns their names.
func RewindCounters() []string { return []string{rewound, archiveGap, archiveForked, lineChosen} }

// RewindKinds returns the steps of the continuous backup.
func RewindKinds(o *Operator) []world.Kind {
	return []world.Kind{
		task(world.RewindKind, 3, 4, 2*time.Second, 20*time.Second, o.restoreToACommand),
		task("the store is away", 2, 2, 100*time.Millisecond, 15*time.Second, func(ctx context.Context, _ *rand.Rand) {
			if o.w.Archives() {
				o.w.Say("fault", "the store of the continuous backup is away")
				defer o.w.Store.Leave()()
				<-ctx.Done()
				o.w.Say("fault", "the store is back")
			}
		}),
	}
}

// A rewind is a clusterBackup whose backups the nodes play. It checks each against the ledger.
type rewind struct {
	*clusterBackup
	until service.Until
}

// restoreToACommand restores a group to one of its commands, or to the time of one, in its place or beside it.
func (o *Operator) restoreToACommand(ctx context.Context, r *rand.Rand) {
	l, w := o.w.Ledger, &rewind{clusterBackup: &clusterBackup{o: o, saved: map[string]moment{}}}
	group := plan.OneOf(r, l.Groups()...)
	histories := l.Histories(group)
	if len(histories) == 0 {
		return
	}
	e := plan.OneOf(r, l.From(plan.OneOf(r, histories...), 0)...)
	if w.until = plan.OneOf(r, service.Until{Number: &e.Number}, service.Until{Number: &e.Number}, service.Until{Time: e.Time}); !world.Sleep(ctx, time.Second) || !w.connect(r) {
		return
	}
	options := backup.RestoreOptions{Only: []string{group}, As: fmt.Sprintf("p%d", r.IntN(1000)), AcceptLoss: true, InheritAccess: true}
	if r.IntN(2) == 0 {
		options.As, options.Replace = "", options.Only
	}
	o.w.Say("operator", "diarchy backup restore --group %s --until %s --as %q, through %s", group, w.until, options.As, w.process.Computer.Name)
	outcomes, err := backup.RestoreUntil(ctx, w, w.moment(), options)
	o.w.Say("operator", "diarchy backup restore: %v, error %v", outcomes, err)
	if err == nil && outcomes[0].Result == backup.Restored {
		o.w.Count(rewound)
	}
}

func (w *rewind) moment() backup.Moment {
	return backup.Moment{Archive: archive.Archive{Store: w.o.w.Store, Cluster: w.Cluster()}, Until: w.until}
}

// CreateGroup implements backup.Cluster. See world.Margin for the replicas.
func (w *rewind) CreateGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	spec.Replicas = min(3, w.o.w.Plan.Setup.Nodes)
	if spec.Name != inMemory { // crashes may lose such a group, and the operator renews only that one
		spec.Durability = ""
	}
	return w.clusterBackup.CreateGroup(ctx, spec)
}

// Play implements backup.PlayingCluster.
func (w *rewind) Play(ctx context.Context, group string, export io.Reader, until service.Until, to io.Writer) error {
	var file bytes.Buffer
	if err := w.Node.Play(ctx, group, export, until, io.MultiWriter(to, &file)); err != nil {
		return err
	} else if !w.process.Alive() { // the ledger has not followed its machine
		return engine.ErrConflict.Because("the node has died")
	}
	info, state, err := replica.ReadBackup(&file, kv.Name, 1<<30)
	if err != nil {
		w.o.w.Fail(RewindIsExact, "the backup that was played for %s: %v", group, err)
		return err
	}
	w.saved[group] = moment{info.History, info.Number}
	l := w.o.w.Ledger
	got, path := l.OfSnapshot(state), l.From(info.History, info.Number)
	switch {
	case info.Played.Differs != 0:
		w.o.w.Fail(RewindIsExact, "%s until %s: the digests differ by command %d", group, until, info.Played.Differs)
	case until.Number != nil && info.Number != *until.Number, until.Time != 0 && got.Time > until.Time && !l.WasSetBack(got):
		w.o.w.Fail(RewindIsExact, "%s until %s has arrived at %s", group, until, got)
	case len(path) > 0 && got != path[0]:
		w.o.w.Fail(RewindIsExact, "%s until %s has the state %s, and its history has %s there", group, until, got, path[0])
	case len(path) > 1 && path[1].Time < until.Time-int64(time.Microsecond) && path[1].Number == info.Number+1 && !l.WasSetBack(got):
		w.o.w.Fail(RewindIsExact, "%s until %s has stopped before %s", group, until, path[1])
	}
	return nil
}

// playsOnly ends a verification after the play. The step restoreToACommand loads such states.
type playsOnly struct{ *rewind }

// CreateGroup implements backup.Cluster.
func (playsOnly) CreateGroup(context.Context, service.GroupSpec) (service.GroupInfo, error) {
	return service.GroupInfo{}, engine.ErrDenied.Because("the state has been played, and is not loaded")
}

// Rewind is called when the cluster has come back. Then the continuous backup must get all that was acknowledged.
func (o *Operator) Rewind() {
	if !o.w.Archives() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), comeBackWithin)
	defer cancel()
	r := plan.Rand(o.w.Plan.Seed, "rewind")
	cl := o.client(r)
	defer cl.Close()
	w := &rewind{clusterBackup: &clusterBackup{o: o, saved: map[string]moment{}}}
	for _, s := range soundGroups(ctx, cl) {
		history, _ := engine.ParseUUID(leaderOf(s).GetHistory())
		group, want := nameOf(s), moment{history, o.w.Ledger.Acknowledged(history)}
		for said := "no node runs"; leaderOf(s) != nil && (w.saved[group].history != want.history || w.saved[group].number < want.number); {
			if !world.Sleep(ctx, time.Second) {
				o.w.Fail(ArchiveCatchesUp, "command %d of %s was acknowledged, and the last restore said: %s", want.number, group, said)
				return
			}
			if w.process, w.Node = plan.OneOf(r, o.nodes()...).Running(); w.process != nil {
				outcomes, err := backup.VerifyUntil(ctx, playsOnly{w}, backup.Moment{Archive: w.moment().Archive}, backup.RestoreOptions{Only: []string{group}})
				said = fmt.Sprint(outcomes, err)
			}
		}
	}
	if w.process != nil {
		if spans, _ := w.moment().Spans(ctx); slices.ContainsFunc(spans, func(s archive.Span) bool { return s.Then == archive.Gap }) {
			o.w.Count(archiveGap)
		}
	}
}

// giveUpRestores destroys the groups that an interrupted restore has created, and has not loaded.
func (m *mending) giveUpRestores() {
	for _, s := range m.seen {
		if slices.ContainsFunc(s.GetHealth().GetProblems(), func(p *pb.Problem) bool { return p.GetName() == "awaits-restore" }) {
			m.w.Ledger.Expect(ledger.Destroy, nameOf(s))
			_ = m.attempt(destroy(nameOf(s)))
		}
	}
}
