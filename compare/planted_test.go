package compare_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/compare"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// fakeEngine is a contestant with a known speed and at most one fault. Its leader fails
// regularly.
type fakeEngine struct {
	takes time.Duration // duration of each operation
	// ackEarly acknowledges a write before the followers have it.
	ackEarly bool
	// doubleCounts executes a third of all increments twice, as retries without a session
	// would.
	doubleCounts bool
	// silentAfter is the number of writes after which no operation is answered any more. 0
	// means that all are answered.
	silentAfter int
	// refuses makes the machine refuse four of five commands.
	refuses bool
}

type fakeCluster struct {
	fakeEngine
	mu  sync.Mutex
	log []entry
	now map[string]string
}

type entry struct {
	op compare.Op
	at time.Time
}

const (
	replicatesIn   = 5 * time.Millisecond
	failsOverAfter = 1500 // writes
)

func (s fakeEngine) contestant(name string) compare.Contestant {
	return compare.Contestant{Engine: compare.Engine{Name: name}, Start: func(context.Context, string, compare.Work) (compare.Cluster, error) {
		return &fakeCluster{fakeEngine: s, now: map[string]string{}}, nil
	}}
}

func (c *fakeCluster) Client() (compare.Client, error)                { return fakeClient{c}, nil }
func (c *fakeCluster) Usage(context.Context) ([]compare.Usage, error) { return nil, nil }
func (c *fakeCluster) Trouble() string                                { return "" }
func (c *fakeCluster) Close(context.Context) error                    { return nil }

// apply executes an operation. The caller holds the lock.
func (c *fakeCluster) apply(op compare.Op) (a compare.Answer) {
	switch op.Kind {
	case compare.Put:
		c.now[op.Key] = string(op.Value)
	case compare.Add:
		n, _ := strconv.ParseInt(c.now[op.Key], 10, 64)
		a.Number = n + 1
		c.now[op.Key] = strconv.FormatInt(a.Number, 10)
	}
	return a
}

// failOver replaces the leader. The new leader has only the writes that were
// replicated.
func (c *fakeCluster) failOver() {
	had := c.log
	if c.ackEarly {
		had = slices.DeleteFunc(slices.Clone(had), func(e entry) bool { return time.Since(e.at) < replicatesIn })
	}
	c.log, c.now = nil, map[string]string{}
	for _, e := range had {
		c.apply(e.op)
		c.log = append(c.log, e)
	}
}

type fakeClient struct{ *fakeCluster }

func (c fakeClient) Close() error { return nil }

func (c fakeClient) Do(_ context.Context, op compare.Op) (compare.Answer, error) {
	time.Sleep(c.takes + rand.N(c.takes/5)) // some noise, as there always is
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.silentAfter > 0 && len(c.log) >= c.silentAfter {
		return compare.Answer{}, errors.New("no answer")
	}
	if op.Kind == compare.Get || op.Kind == compare.Count {
		value, found := c.now[op.Key]
		n, _ := strconv.ParseInt(value, 10, 64)
		return compare.Answer{Value: []byte(value), Found: found, Number: n}, nil
	}
	a := c.apply(op)
	if c.doubleCounts && op.Kind == compare.Add && a.Number%4 == 1 {
		a = c.apply(op)
	}
	op.Value = slices.Clone(op.Value)
	c.log = append(c.log, entry{op, time.Now()})
	a.Order = uint64(len(c.log))
	if len(c.log)%failsOverAfter == 0 {
		c.failOver()
	}
	if c.refuses && op.Kind == compare.Command && len(c.log)%5 > 0 {
		return a, client.ErrRefused
	}
	return a, nil
}

func compared(t *testing.T, contestants ...compare.Contestant) *compare.Result {
	t.Helper()
	r, err := compare.Run(t.Context(), compare.Config{
		Contestants: contestants, Dir: t.TempDir(), Loads: []compare.Offered{{Clients: 16}},
		Work: compare.Work{RoundS: 1, Repeats: 3, SizeBytes: 8},
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// standing returns the ranking by throughput.
func standing(t *testing.T, r *compare.Result) compare.Standing {
	t.Helper()
	for _, f := range compare.Judge(r) {
		if f.Topic == compare.Throughput && len(f.Standings) == 1 {
			return f.Standings[0]
		}
	}
	t.Fatalf("there is no finding on throughput: %+v", compare.Judge(r))
	return compare.Standing{}
}

func TestSlowerEngineIsFound_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fast, slow := fakeEngine{takes: 2 * time.Millisecond}, fakeEngine{takes: 3 * time.Millisecond}
		r := compared(t, slow.contestant("slow"), fast.contestant("fast"))
		if s := standing(t, r); s.Ahead() != "fast" || s.Ratio.Low < 1.3 || s.Ratio.High > 1.7 {
			t.Errorf("expected a ratio of 1.5; found %+v", s)
		}
		if text, bad := compare.Checked(compare.Verdicts(r)); bad {
			t.Errorf("both engines are correct, but the verdict is: %s", text)
		}
		r = compared(t, fast.contestant("one"), fast.contestant("other"))
		if s := standing(t, r); s.Outcome != compare.Even {
			t.Errorf("expected no difference between equal engines; found %+v", s)
		}
	})
}

// TestALoadMayComeTwice, as with --rate 1000,auto. The second check must not find the keys of the first.
func TestALoadMayComeTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := compare.Run(t.Context(), compare.Config{
			Contestants: []compare.Contestant{fakeEngine{takes: 2 * time.Millisecond}.contestant("honest")}, Dir: t.TempDir(),
			Loads: []compare.Offered{{Clients: 4}, {Clients: 4}}, Work: compare.Work{RoundS: 1, Repeats: 1},
		})
		if err != nil {
			t.Fatal(err)
		}
		if text, bad := compare.Checked(compare.Verdicts(r)); bad || len(r.Loads[0].Rounds) != 2 {
			t.Errorf("%d rounds of a correct engine: %s", len(r.Loads[0].Rounds), text)
		}
	})
}

// TestALongNameLeavesRoomForSockets: the sockets of plugins are below a cluster's directory, and their paths have a limit.
func TestALongNameLeavesRoomForSockets(t *testing.T) {
	var below string
	c := compare.Config{Dir: t.TempDir()}
	c.Contestants = []compare.Contestant{{
		Engine: compare.Engine{Name: "raft:wal+heartbeat=300ms+election=300ms"},
		Start: func(_ context.Context, dir string, _ compare.Work) (compare.Cluster, error) {
			below = strings.TrimPrefix(dir, c.Dir)
			return nil, errors.New("that is all")
		},
	}}
	if _, err := compare.Run(t.Context(), c); below == "" || len(below) > 32 {
		t.Errorf("the cluster is in %q; %v", below, err)
	}
}

// TestInterruptionBeforeAnyFigure gives no Result, which would replace an earlier one in its directory.
func TestInterruptionBeforeAnyFigure(t *testing.T) {
	for _, step := range []string{"looking at this machine", "a: starting"} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			_, err := compare.Run(ctx, compare.Config{
				Contestants: []compare.Contestant{fakeEngine{takes: time.Millisecond}.contestant("a")}, Dir: t.TempDir(),
				Progress: func(p compare.Progress) {
					if p.Text == step {
						cancel()
					}
				},
			})
			if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "before anything was measured") {
				t.Errorf("%s: %v", step, err)
			}
		})
	}
}

// TestRefusalsAreCounted: a command that the machine refuses counts as answered,
// because it costs the engine as much as any other command. The result also has the
// number of refusals.
func TestRefusalsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, err := compare.Run(t.Context(), compare.Config{
			Contestants: []compare.Contestant{fakeEngine{takes: 2 * time.Millisecond, refuses: true}.contestant("vsr")}, Dir: t.TempDir(),
			Commands: [][]byte{[]byte("take"), []byte("give")}, Loads: []compare.Offered{{Clients: 1}},
			Work: compare.Work{RoundS: 1, Repeats: 1, Machine: "plugin:orders"},
		})
		if err != nil {
			t.Fatal(err)
		}
		x := r.Loads[0].Rounds[0]
		if x.Done < 400 || x.Refused < x.Done*3/4 || x.Refused >= x.Done || len(x.Errors) > 0 || x.PerSecond < 400 {
			t.Errorf("expected about 500 commands and 80 %% refusals: %d done, %d refused, errors %v, %g a second", x.Done, x.Refused, x.Errors, x.PerSecond)
		}
		if w := r.Work; w.Commands != 2 || w.SizeBytes != 4 || w.Keys != 0 || w.Distribution != "" {
			t.Errorf("the workload was two commands of 4 bytes; the result has %+v", w)
		}
		var text strings.Builder
		if err := compare.Table(&text, r, nil); err != nil || !strings.Contains(text.String(), "\n    refused         80 % of these") {
			t.Errorf("the table lacks the refusals: %v\n%s", err, &text)
		}
	})
}

func TestEarlyAcknowledgementIsFound_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest, early := fakeEngine{takes: 3 * time.Millisecond}, fakeEngine{takes: 2 * time.Millisecond, ackEarly: true}
		r := compared(t, honest.contestant("honest"), early.contestant("early"))
		if wrong := compare.Wrong(r); !wrong["early"] || wrong["honest"] {
			t.Errorf("found wrong: %v", wrong)
		}
		for _, v := range compare.Verdicts(r) {
			if v.Engine == "early" && (v.Lost == 0 || v.Why == "") {
				t.Errorf("the lost writes of a round were not found: %+v", v.Verdict)
			}
		}
	})
}

func TestDuplicateExecutionIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := compared(t, fakeEngine{takes: 3 * time.Millisecond, doubleCounts: true}.contestant("careless"))
		doubled := 0
		for _, v := range compare.Verdicts(r) {
			doubled += v.Doubled
			if v.Lost > 0 || v.Linearizable != "no" {
				t.Errorf("commands were executed twice, but the verdict is %+v", v.Verdict)
			}
		}
		if doubled == 0 {
			t.Error("no command was reported as executed twice")
		}
	})
}

// TestUnansweredCommandsProveNothing: if the engine's final state cannot be read, the
// verdict is neither "correct" nor "wrong".
func TestUnansweredCommandsProveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := compared(t, fakeEngine{takes: 3 * time.Millisecond, silentAfter: 3000}.contestant("mute"))
		for _, x := range r.Loads[0].Rounds {
			if v := x.Verdict; v.Good() || v.Broken() || v.Checked == 0 || v.Why == "" || x.Errors["other"] == 0 {
				t.Errorf("errors %v, verdict %+v", x.Errors, v)
			}
		}
	})
}
