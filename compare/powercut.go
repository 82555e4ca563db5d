package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/storage/memfs"
)

// powerCut is the fault in which all nodes lose what they had not synced. Only a simulated disk can do that, so
// its rounds run in this process, with the bundled state machine, and nothing is timed.
const powerCut = "power-cut"

// PowerCut is the test of an engine's durability.
type PowerCut struct {
	Engine string `json:"engine"`
	// Untested says why there are no rounds.
	Untested string          `json:"untested,omitempty"`
	Rounds   []PowerCutRound `json:"rounds,omitempty"`
}

// PowerCutRound is one power cut, before which Done operations were answered.
type PowerCutRound struct {
	Done    int64   `json:"done"`
	Verdict Verdict `json:"verdict"`
}

const (
	// cutAfter is how long the clients write before the power fails.
	cutAfter   = 500 * time.Millisecond
	cutClients = 16
	// cutSync is how long a sync takes. It lets the cut catch an engine that acknowledges before its syncs have ended.
	cutSync = 2 * time.Millisecond
	// powerCutTakes is an allowance for a round.
	powerCutTakes = 4 * time.Second
)

// PowerCutMethod says in a few sentences how the PowerCuts were made and judged.
func (r *Result) PowerCutMethod() []string {
	return []string{
		fmt.Sprintf("Each round starts %s in one process, on simulated disks whose syncs take %s. %d clients write for %s.",
			english.Plural(r.Work.voters(), "new node", ""), figure.Seconds(cutSync.Seconds()), cutClients, figure.Seconds(cutAfter.Seconds())),
		"Then the disks of all nodes fail at the same moment, under load, and lose all that was not synced. The nodes restart.",
		"Every acknowledged write is checked: the restarted log must reach beyond its position. A sample is also read back, and checked for linearizability.",
	}
}

// whyNoPowerCut returns "" if the contestant's durability can be tested.
func (x Contestant) whyNoPowerCut() string {
	switch p := x.local; {
	case x.inMemory():
		return "it keeps its log in memory, and does not promise to survive a power cut"
	case p == nil || p.Driver.New == nil:
		return "it cannot run in this process"
	case p.Driver.SupportsFS == nil || !p.Driver.SupportsFS(p.Options) || !p.Driver.SupportsFS(nil): // the latter for the cluster's own group
		return "it cannot run on a simulated disk"
	}
	return ""
}

func (c *Config) powerCutsTake(x Contestant) time.Duration {
	if !slices.Contains(c.Faults, powerCut) || x.whyNoPowerCut() != "" {
		return 0
	}
	return time.Duration(c.Work.Repeats) * powerCutTakes
}

// powerCuts adds a PowerCut for each contestant, if that fault was chosen.
func (r *run) powerCuts(ctx context.Context) {
	if !slices.Contains(r.Faults, powerCut) {
		return
	}
	for _, x := range r.Contestants {
		out := PowerCut{Engine: x.Name, Untested: x.whyNoPowerCut()}
		for n := 0; n < r.Work.Repeats && out.Untested == "" && ctx.Err() == nil; n++ {
			r.doing("%s: %s", x.Name, powerCut)
			round, err := x.local.cutPower(ctx, r.Work)
			r.advance(powerCutTakes)
			if ctx.Err() != nil {
				break
			}
			if err != nil {
				r.problem("engine %s, %s: %v", x.Name, powerCut, err)
				break
			}
			out.Rounds = append(out.Rounds, round)
			r.found("%s: %s: %s acknowledged writes lost%s", x.Name, powerCut, figure.Whole(int64(round.Verdict.Lost)), round.Verdict.warning())
		}
		if out.Untested == "" && len(out.Rounds) == 0 {
			out.Untested = "no round was finished"
		}
		if ctx.Err() == nil || len(out.Rounds) > 0 {
			r.result.PowerCuts = append(r.result.PowerCuts, out)
		}
	}
}

// cutPower runs one round: it cuts the power of a new cluster under load, restarts it, and looks for the acknowledged writes.
func (p InProcess) cutPower(ctx context.Context, measured Work) (PowerCutRound, error) {
	w, err := Work{Nodes: measured.voters(), Keys: 1000}.check()
	if err != nil {
		return PowerCutRound{}, err
	}
	p.Machine = nil
	disks := make([]*memfs.FS, w.Nodes)
	for i := range disks {
		disks[i] = memfs.New()
		disks[i].Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Sync {
				time.Sleep(cutSync)
			}
			return nil
		})
	}
	c, err := p.startNodes(ctx, "/", w, disks)
	if err != nil {
		return PowerCutRound{}, err
	}
	t, done, err := c.writeUntilCut(ctx, p, disks)
	_ = c.Close(context.WithoutCancel(ctx)) // the nodes report that their disks are gone
	if err != nil {
		return PowerCutRound{}, err
	}
	for i, d := range disks {
		disks[i] = d.Crash(rand.New(nothingSurvives{})) //nolint:gosec // not random at all
	}
	verdict, err := p.findWrites(ctx, w, disks, t)
	if err != nil {
		acknowledged := t.witness.orders.countFrom(0)
		verdict = Verdict{Linearizable: "unknown", Lost: acknowledged, Why: fmt.Sprintf("after the power cut, the group did not serve again: %v", err)}
	}
	return PowerCutRound{Done: done, Verdict: verdict}, nil
}

// nothingSurvives is a source of random numbers with which memfs.FS.Crash drops all that was not synced.
type nothingSurvives struct{}

func (nothingSurvives) Uint64() uint64 { return 0 }

// writeUntilCut creates the group, and takes the disks away while clients write. It returns their traffic, which has stopped.
func (c *localCluster) writeUntilCut(ctx context.Context, p InProcess, disks []*memfs.FS) (t *traffic, done int64, err error) {
	if err := c.createGroup(ctx, p); err != nil {
		return nil, 0, err
	}
	to, err := c.Client()
	if err != nil {
		return nil, 0, err
	}
	defer to.Close()
	seen := newObserver(to, &faultKind{}, c.work)
	t = startTraffic(seen, newKeyspace(c.work, nil), Offered{Clients: cutClients}, "", powerCut)
	for until := time.Now().Add(wholeWithin); !seen.hears() && time.Now().Before(until) && notify.Sleep(ctx, 20*time.Millisecond); {
	}
	notify.Sleep(ctx, cutAfter)
	for _, d := range disks {
		d.Detach()
	}
	t.stopped.Store(true)
	t.cut()
	if done = t.stop().done; done == 0 {
		return nil, 0, errors.New("no write was acknowledged before the power cut")
	}
	return t, done, nil
}

// findWrites restarts the nodes, and judges the earlier traffic. It returns an error if the group does not serve again.
func (p InProcess) findWrites(ctx context.Context, w Work, disks []*memfs.FS, before *traffic) (Verdict, error) {
	c, err := p.startNodes(ctx, "/", w, disks)
	if err != nil {
		return Verdict{}, err
	}
	defer c.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the verdict does not depend on it
	to, err := c.Client()
	if err != nil {
		return Verdict{}, err
	}
	defer to.Close()
	next, err := firstWrite(ctx, to)
	if err != nil {
		return Verdict{}, err
	}
	// The witness reads back only its own writes. The position of a new write shows whether any other is missing.
	v := before.witness.verdict(ctx, to)
	if lost := before.witness.orders.countFrom(next); lost > v.Lost {
		v.Lost, v.Why = lost, fmt.Sprintf("the log ends before %d acknowledged writes", lost)
	}
	return v, nil
}

// restartWithin is how long a group may take to serve after a power cut. Tests shorten it.
var restartWithin = wholeWithin

// firstWrite repeats a write until it is acknowledged, and returns its position.
func firstWrite(ctx context.Context, to Client) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, restartWithin)
	defer cancel()
	for {
		a, err := to.Do(ctx, Op{Kind: Put, Key: powerCut})
		if err == nil || !notify.Sleep(ctx, 50*time.Millisecond) {
			return a.Order, err
		}
	}
}

// durability returns the row of the power cuts, if any engine had one.
func (j judge) durability() []Figure {
	f, tested := Figure{Name: "Acknowledged writes lost in a power cut", Values: slices.Repeat([]string{"not tested"}, len(j.Engines))}, false
	for _, p := range j.PowerCuts {
		lost := 0
		for _, r := range p.Rounds {
			lost += r.Verdict.Lost
		}
		if i := position(j.Result, p.Engine); i >= 0 && len(p.Rounds) > 0 {
			f.Values[i], tested = strconv.Itoa(lost), true
		}
	}
	if !tested {
		return nil
	}
	return []Figure{f}
}

// untestedDurability has a sentence for each engine that had no power cut, or one for all.
func (j judge) untestedDurability() (out []string) {
	if len(j.PowerCuts) == 0 {
		return []string{"Durability was not tested, so an engine that does not sync would only look fast: add --fault power-cut."}
	}
	why := map[string]string{}
	for _, p := range j.PowerCuts {
		why[p.Engine] = p.Untested
	}
	for _, e := range j.Engines {
		if text, reached := why[e.Name]; text != "" || !reached {
			out = append(out, fmt.Sprintf("The durability of %s was not tested: %s.", e.Name, cmp.Or(text, "no round was finished")))
		}
	}
	return out
}
