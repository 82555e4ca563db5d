package operator

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/storage/memfs"
)

// The checks of 'diarchy group recover'.
const (
	RecoverWorks = "a lost quorum can be recovered"
	RecoverKeeps = "recover keeps what it said"
)

// recovery is that of one group.
type recovery struct {
	w         *world.World
	group, id string
	survivors []*world.Computer
	switching bool // a switch of engines was asked for shortly before the loss

	seen []service.ReplicaStatus // shortly before the loss; they tell which command a position has; their terms are the engines'
	// said has each survivor's last word. A power cut since the one before may have taken entries that were not synced.
	said map[*world.Computer]holding
	best holding
}

// holding is the end of the log that a survivor says it can contribute.
type holding struct {
	era      int
	term     engine.Term // of the era's engine
	position engine.Position
}

var holdsLine = regexp.MustCompile(`holds +(?:in era (\d+) \S+ )?entries up to position (\d+) of term (\d+)`)

func (h holding) exceeds(o holding) bool {
	return cmp.Or(h.compareTerms(o), cmp.Compare(h.position, o.position)) > 0
}

func (h holding) compareTerms(o holding) int {
	return cmp.Or(cmp.Compare(h.era, o.era), cmp.Compare(h.term, o.term))
}

func (rec *recovery) watch() {
	for _, c := range rec.survivors {
		s, ok := c.Replica(rec.group)
		if base, known := termBase(c, rec.group, s.Era.ID); ok && known && s.Term >= base && s.Machine.State == "running" {
			s.Term -= base
			rec.seen = append(rec.seen, s)
		}
	}
}

// termBase returns what a group adds to the terms of an era's engine, if the computer's node knows that era.
func termBase(c *world.Computer, group string, era uint64) (base engine.Term, known bool) {
	if _, node := c.Running(); node == nil || era == 0 {
		return 0, node != nil
	}
	for _, g := range knownGroups(context.Background(), c) {
		switch {
		case g.Name != group:
		case g.Era.ID == era:
			return g.Era.TermBase(), true
		case g.Switch != nil && g.Switch.To.ID == era:
			return g.Switch.To.TermBase(), true
		}
	}
	return 0, false
}

// knownGroups returns the groups as a computer's node knows them, or none if it does not run.
func knownGroups(ctx context.Context, c *world.Computer) []service.GroupInfo {
	_, node := c.Running()
	if node == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel() // a node always lists what it knows
	groups, _ := node.Groups(ctx)
	return groups
}

// run recovers the group on its stopped survivors.
func (rec *recovery) run(ctx context.Context, r *rand.Rand) {
	rec.w.Ledger.Expect(ledger.Recover, rec.group)
	rec.said = map[*world.Computer]holding{}
	if r.IntN(2) == 0 {
		rec.damage(r, plan.OneOf(r, rec.survivors...))
	}
	if rec.switching {
		rec.chooseSurvivor(ctx)
	}
	for _, c := range slices.Clone(rec.survivors) {
		report, err := rec.command(ctx, c, true)
		if err != nil && !c.Disk.Intact() { // the manual says to leave it out
			rec.survivors = slices.DeleteFunc(rec.survivors, func(other *world.Computer) bool { return other == c })
			continue
		}
		if err != nil || !holdsLine.MatchString(report) {
			rec.w.Fail(RecoverWorks, "the dry run for %s on %s: %v", rec.group, c.Name, err)
			return
		}
		if c.JudgeRecovery(rec.group, report) {
			rec.w.Count(survivorDamaged)
		}
	}
	for _, c := range rec.survivors {
		if r.IntN(2) == 0 {
			rec.interrupted(ctx, r, c)
		}
		if _, err := rec.command(ctx, c, false); err != nil {
			rec.w.Fail(RecoverWorks, "%s on %s: %v", rec.group, c.Name, err)
		}
		if h := rec.said[c]; h.exceeds(rec.best) {
			rec.best = h
		}
		if r.IntN(2) == 0 {
			c.PowerCut()
		}
	}
}

var onlyOne = regexp.MustCompile(`only (one )?survivor`)

// chooseSurvivor keeps only the one that holds the most, if a dry run says that no more can go on.
func (rec *recovery) chooseSurvivor(ctx context.Context) {
	all := rec.survivors
	alone, stateless := false, 0
	for _, c := range all {
		report, err := rec.command(ctx, c, true)
		if alone = alone || err != nil && onlyOne.MatchString(err.Error()); strings.Contains(report, "\nno state ") {
			stateless++
		}
	}
	if !alone && stateless < len(all) {
		return
	}
	rec.w.Count(oneSurvivor)
	best := all[0]
	clear(rec.said)
	for _, c := range all {
		rec.survivors = []*world.Computer{c}
		if _, err := rec.command(ctx, c, true); err == nil && rec.said[c].exceeds(rec.said[best]) {
			best = c
		}
	}
	rec.survivors = []*world.Computer{best}
}

// damage makes one of the last commands in a survivor's log rot.
func (rec *recovery) damage(r *rand.Rand, c *world.Computer) {
	if len(rec.seen) == 0 {
		return
	}
	s := rec.seen[len(rec.seen)-1]
	e := rec.w.Ledger.At(s.History, s.Number)
	for n := r.IntN(5); n > 0 && e != nil; n-- {
		e = e.Parent
	}
	for _, file := range c.Disk.Files(path.Join(world.DataDir, "groups", rec.id)) {
		if e != nil && e.Command != nil && strings.Contains(file, "/log/") {
			c.Rot(r, file, e.Command)
		}
	}
}

// interrupted runs the command until the power fails.
func (rec *recovery) interrupted(ctx context.Context, r *rand.Rand, c *world.Computer) {
	var left atomic.Int64
	left.Store(plan.Between[int64](r, 1, 40))
	defer c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
		if (op.Kind == memfs.Sync || op.Kind == memfs.SyncDir || op.Kind == memfs.Rename) && left.Add(-1) == 0 {
			rec.w.Say("fault", "%s loses its power at %s", c.Name, op.Name)
			rec.w.Count(recoveryCut)
			c.PowerCut()
		}
		return nil
	})()
	_, _ = rec.command(ctx, c, false)
}

func (rec *recovery) command(ctx context.Context, c *world.Computer, dryRun bool) (report string, err error) {
	var out strings.Builder
	conf := framework.RecoverConfig{
		DataDir: world.DataDir, FS: c.Disk.Attach(), Group: rec.id, AcceptLoss: true, DryRun: dryRun, Engines: rec.w.Drivers, Out: &out,
	}
	for _, peer := range rec.survivors {
		conf.Peers = append(conf.Peers, engine.NodeID(peer.Name))
	}
	err = framework.RecoverGroup(ctx, conf)
	report, _, _ = strings.Cut(out.String(), "\nmembers ")
	for _, said := range holdsLine.FindAllStringSubmatch(report, -1) { // the last era counts
		era, _ := strconv.Atoi(said[1])
		position, _ := strconv.ParseUint(said[2], 10, 64)
		term, _ := strconv.ParseUint(said[3], 10, 64)
		rec.said[c] = holding{era, engine.Term(term), engine.Position(position)}
	}
	rec.w.Say("operator", "diarchy group recover %s --peers %v --dry-run=%t, on %s: error %v\n%s", rec.group, conf.Peers, dryRun, c.Name, err, report)
	return report, err
}

// checkRecovery waits until the group serves. It must then have every command that the best
// survivor has claimed.
func (o *Operator) checkRecovery(ctx context.Context, r *rand.Rand, rec *recovery) {
	if len(rec.survivors) == 0 {
		o.w.Ledger.Expect(ledger.Destroy, rec.group)
		_ = o.finish(ctx, r, destroy(rec.group))
		return
	}
	cl := o.client(r)
	defer cl.Close()
	var now ledger.ID
	for {
		err := rec.read(ctx, cl, &now)
		if err == nil {
			break
		}
		if !world.Sleep(ctx, 500*time.Millisecond) {
			o.w.Fail(RecoverWorks, "%s does not serve: %v", rec.group, err)
			return
		}
	}
	if rec.group == service.SystemGroup {
		o.w.Count(systemRecovered)
		return
	}
	o.w.Count(groupRecovered)
	l := o.w.Ledger
	for _, s := range slices.Backward(rec.seen) {
		// A log that ends in a term has all that was committed up to that term.
		covered := holding{era: s.Era.Number, term: s.Term}.compareTerms(rec.best) <= 0
		if e := l.At(s.History, s.Number); covered && s.Applied <= rec.best.position && e != nil && !l.Has(now, e) {
			o.w.Fail(RecoverKeeps, "a survivor of %s was said to hold position %d of term %d, but the group lacks %s, which was executed by position %d",
				rec.group, rec.best.position, rec.best.term, e, s.Applied)
		}
	}
}

func (rec *recovery) read(ctx context.Context, cl *client.Client, history *ledger.ID) error {
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	if rec.group == service.SystemGroup {
		return cl.Group(rec.group).PlaceLeader(ctx, "", "")
	}
	answer, err := cl.Group(rec.group).Query(ctx, kv.GetQuery("operator"), client.ReadOptions{})
	if err != nil {
		return fmt.Errorf("a read: %w", err)
	}
	*history = answer.Token.History
	return nil
}
