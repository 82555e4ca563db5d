package archive_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
)

// image stops the cluster, and returns a function that starts a copy of it as it is now, with a store.
func (r *rig) image() (start func(memstore.Store) *rig) {
	for _, n := range r.nodes {
		r.cluster.Stop(n.Member)
		n.stop()
	}
	return func(store memstore.Store) *rig {
		dir := r.t.TempDir()
		r.must(os.CopyFS(dir, os.DirFS(r.cluster.Dir)))
		started := openRig(r.t, store, r.pace, dir, r.process.Load())
		started.engine, started.copies = r.engine, r.copies
		started.leader()
		started.rest()
		return started
	}
}

// has returns the text of a problem of "g", or "".
func (r *rig) has(problem string) string {
	r.t.Helper()
	s, err := r.node().GroupStatus(r.ctx, "g")
	r.must(err)
	if i := slices.IndexFunc(s.Health.Problems, func(p service.Problem) bool { return p.Name == problem }); i >= 0 {
		return s.Health.Problems[i].Text
	}
	return ""
}

func (r *rig) expectForked(want bool) {
	r.t.Helper()
	refusal, metric := r.archive().MayDelete(r.ctx, r.node()), r.metric("diarchy_archive_forked")
	if problem := r.has("archive-forked"); want != (problem != "") || want != (refusal != nil) || want != (metric == 1) {
		r.t.Fatalf("the problem is %q, the metric %v, and deleting gets: %v; spans: %+v", problem, metric, refusal, r.spans())
	}
}

// line returns the tag of the line that the leader of "g" writes.
func (r *rig) line() string {
	r.t.Helper()
	s, err := r.leader().Node.LocalStatus("g")
	if err != nil || s.Archived == nil {
		r.t.Fatalf("the leader has no line: %v, %+v", err, s.ArchiveLag)
	}
	return s.Archived.Line
}

func (r *rig) choose() {
	r.t.Helper()
	choices, err := r.archive().Choose(r.ctx, r.node())
	if err != nil || slices.ContainsFunc(choices, func(c archive.Choice) bool { return c.Err != "" }) {
		r.t.Fatalf("%+v, %v", choices, err)
	}
	r.rest()
}

// expectIn restores a line of "g".
func (r *rig) expectIn(line string, until service.Until, want string) {
	r.t.Helper()
	a := r.archive()
	a.Wanted = []string{line}
	out, err := r.restore(a, until, false)
	if err != nil || r.state(out.Name) != want {
		r.t.Fatalf("line %s until %s: %+v, %v; expected %q", line, until, out, err, want)
	}
	r.must(r.node().DestroyGroup(r.ctx, out.Name, out.Name))
}

func TestARestartIsNoFork_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		r.outrunLogs()
		for range 2 {
			r = r.image()(r.store)
			r.propose("b")
			r.rest()
			if r.expectForked(false); len(r.spans()) != 1 {
				t.Fatalf("%+v", r.spans())
			}
		}
		r.expect(latest, r.state("g"))
	})
}

// The log that was put back is shorter than the archive, or has overtaken it while the store was away.
func TestAClusterThatIsPutBackBeginsAnotherLine_extended(t *testing.T) {
	for _, meanwhile := range []int{0, 30} {
		onEachEngine(t, testPace, func(t *testing.T, r *rig) {
			r.propose("a")
			r.rest()
			before := now()
			r.propose("b")
			_, err := r.leader().Node.TakeSnapshot(r.ctx, "g")
			r.must(err)
			start := r.image()
			abandoned := start(r.store)
			abandoned.propose("x", "y", "z")
			abandoned.rest()
			first := abandoned.line()
			abandoned.image()

			comeBack := r.store.Leave()
			r = start(r.store)
			r.propose(slices.Repeat([]string{"c"}, meanwhile)...)
			if r.archive().MayDelete(r.ctx, r.node()) == nil {
				t.Error("backups may be deleted before anybody has looked")
			}
			comeBack()
			r.rest()
			r.expectForked(true)
			r.propose("d")
			r.rest()
			if _, err := r.archive().Plan(r.ctx, r.spans()[0].GroupID, latest); !errors.Is(err, archive.ErrAmbiguous) ||
				!strings.Contains(err.Error(), "--line "+first) || !strings.Contains(err.Error(), "--line "+r.line()) {
				t.Fatalf("%v; expected both lines", err)
			}
			r.expectIn(first, latest, "a@1 b@1 x@1 y@1 z@1")
			r.expectIn(r.line(), latest, r.state("g"))

			r.choose()
			r.expectForked(false)
			r.expect(latest, r.state("g"))
			r.expect(before, "a@1")
			r.expectIn(first, number(3), "a@1 b@1 x@1")

			second := r.line()
			if r = r.image()(r.store); r.line() != second {
				t.Errorf("after a restart: %+v", r.spans())
			}
			r.expectForked(false)
			r.must(r.archive().Prune(r.ctx, time.Now(), r.node().Groups))
			if s := r.spans(); len(s) != 1 || s[0].Line != second || len(r.store.Keys("/groups/g_")) != len(r.store.Keys(second+"/"))+1 {
				t.Errorf("%+v, %q", s, r.store.Keys("/groups/g_"))
			}
			r.expect(latest, r.state("g"))
		})
	}
}

func TestACopyThatWritesToThePlaceIsNoticed_extended(t *testing.T) {
	for _, idle := range []bool{true, false} {
		onEachEngine(t, testPace, func(t *testing.T, r *rig) {
			r.propose("a")
			r.rest()
			start := r.image()
			real, staging := start(r.store), start(r.store)
			staging.propose("test")
			if !idle {
				time.Sleep(2 * testPace.Every) // sooner than the overview could show it
				real.propose("b")
			}
			real.rest()
			real.rest()
			real.expectForked(true)
			staging.expectForked(true)
			real.expectIn(staging.line(), latest, "a@1 test@1")

			for _, sides := range [][2]*rig{{staging, real}, {real, staging}} {
				chosen, other := sides[0], sides[1]
				chosen.choose()
				chosen.expectForked(false)
				other.expectForked(true)
				chosen.expect(latest, chosen.state("g"))
			}
		})
	}
}

// The copy finds that the real cluster has gone on, and forks. The real one stays on its line.
func TestALeaderLearnsOfAForkWithItsNextPiece_extended(t *testing.T) {
	pace := testPace
	pace.Every = 8 * time.Second // so that no overview comes in between
	onEachEngine(t, pace, func(t *testing.T, r *rig) {
		start := r.image()
		real := start(r.store)
		real.propose("a")
		time.Sleep(pace.Every)
		start(r.store)
		real.propose("b")
		time.Sleep(pace.Every)
		real.expectForked(true)
	})
}

// copyStore returns another store with the same objects.
func (r *rig) copyStore() memstore.Store {
	copied := memstore.New()
	for _, key := range r.store.Keys("") {
		content := r.store.Swap(key, nil)
		r.store.Swap(key, content)
		copied.Swap(key, content)
	}
	return copied
}

// takePiecesOf moves the pieces of a copy into the store. It stops the writers first, so that they do not fork.
func (r *rig) takePiecesOf(other *rig) {
	for _, n := range r.nodes {
		n.stop()
	}
	for _, key := range other.keys("log") {
		r.store.Swap(key, other.store.Swap(key, nil))
	}
}

// Two copies have appended at the same moment, or were of a release that did not look.
func TestARestoreDoesNotJoinTwoPasts_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		start, elsewhere := r.image(), r.copyStore()
		real, other := start(r.store), start(elsewhere)
		real.propose("b")
		real.rest()
		other.propose(slices.Repeat([]string{"x"}, 30)...)
		other.rest()
		real.takePiecesOf(other)
		real.expectRefusal(latest, "another past")
	})
}

// Each copy uploads one piece, and both end at the same position. So either would do for a restore.
func TestARestoreDoesNotPickOneOfTwoPasts_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		start, elsewhere := r.image(), r.copyStore()
		comeBack, comeBackElsewhere := r.store.Leave(), elsewhere.Leave()
		real, other := start(r.store), start(elsewhere)
		logEnd := func(r *rig) int {
			s, err := r.leader().Node.LocalStatus("g")
			r.must(err)
			return int(s.Last)
		}
		eventually.True(t, "the logs are equally long", func() bool {
			// Positions have gaps, so their difference does not say how many commands a log lacks.
			for logEnd(real) < logEnd(other) {
				real.propose("b")
			}
			for logEnd(other) < logEnd(real) {
				other.propose("x")
			}
			real.propose("b")
			time.Sleep(3 * time.Second) // or both would record their digests in the same simulated nanosecond
			other.propose("x")
			time.Sleep(3 * time.Second)
			return logEnd(real) == logEnd(other)
		})
		comeBack()
		comeBackElsewhere()
		real.rest()
		real.takePiecesOf(other)
		real.expectRefusal(latest, "another past")
		real.expect(number(1), "a@1")
	})
}

// Two leaders of one past may upload the same entries. A restore needs only one of their pieces.
func TestARestoreSkipsAPieceThatRepeatsAnother_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.store.Swap(strings.TrimSuffix(r.awaitLastPiece(), "-0")+"-1", []byte("unreadable"))
		r.expect(latest, "a@1")
	})
}

func TestLatestIsTheRecoveryThatTheClusterLastHad(t *testing.T) {
	t.Parallel()
	const once, twice = 1 << 16, 2 << 16
	type recovery struct {
		incarnation uint32
		number      uint64
		time        int64
	}
	for name, inOrder := range map[string][]recovery{
		"the hash of the later one is lower":  {{once + 9, 1000, 100}, {once + 1, 2000, 200}},
		"the hash of the later one is higher": {{once + 1, 1000, 100}, {once + 9, 2000, 200}},
		"two recoveries were given up":        {{once + 1, 1000, 100}, {twice, 2000, 200}, {once + 2, 3000, 300}},
		"the first was taken up again":        {{once + 9, 2000, 200}, {once + 1, 1000, 300}},
		"the clock was ahead before":          {{once, 1000, 9000}, {twice, 2000, 200}},
	} {
		l := namedLine{Archive: archive.Archive{Store: memstore.New()}, group: engine.GroupIdentity{Name: "g", ID: engine.UUID{1}}}
		l.state(0, 0, 0)
		l.piece(10, 10, 50)
		for _, r := range inOrder {
			l.group.Incarnation = r.incarnation
			l.state(5, 5, 20)
			l.piece(20, r.number, r.time)
		}
		if p, err := l.Plan(t.Context(), l.group.ID, latest); err != nil || p.Incarnation != l.group.Incarnation {
			t.Errorf("%s: %+v, %v", name, p, err)
		}
	}
}

func TestAClusterThatIsPutBackBeforeARecoveryHasForked_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		recovered := namedLine{Archive: r.archive(), group: engine.GroupIdentity{Name: "g", ID: r.spans()[0].GroupID, Incarnation: 1 << 16}}
		recovered.state(1000, 1000, now().Time)
		r.rest()
		r.expectForked(true)
		r.choose()
		r.expectForked(false)
		r.expect(latest, "a@1")
	})
}

// Stores keep these names.
func TestTheNamesOfForksAndChoices(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	a := archive.Archive{Store: store}
	first := fmt.Sprintf("my_g_%s_0000000000", engine.UUID{7})
	for _, name := range []string{
		first + "/log/x", first + ".0badcafe/log/x", first + ".1badcafe/log/x", first + ".zz/log/x", first + "~left-1",
		first + ".0badcafe~left-1", first + ".0badcafe~kept-2", first + ".1badcafe~left-2",
	} {
		store.Swap(fmt.Sprintf("continuous/%s/groups/%s", a.Cluster, name), []byte{0})
	}
	lines, err := a.Lines(t.Context())
	var got []string
	for _, l := range lines {
		got = append(got, fmt.Sprint(l.Tag(), " ", l.IsLeft()))
	}
	if want := "0badcafe false, 1badcafe false, 3426167b true"; strings.Join(got, ", ") != want || err != nil {
		t.Errorf("%q, %v; expected %s", got, err, want)
	}
}
