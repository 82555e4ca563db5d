package archive_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

func TestEveryCommandAndTimeCanBeRestored_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		empty := now()
		r.propose("a", "b")
		between := now()
		r.propose("c")
		r.rest()
		idle := now()
		r.propose(slices.Repeat([]string{"d"}, 100)...)
		r.rest()
		r.expect(empty, "")
		r.expect(number(1), "a@1")
		r.expect(between, "a@1 b@1")
		r.expect(idle, "a@1 b@1 c@1")
		r.longestBatch.Store(0)
		if out := r.expect(latest, r.state("g")); out.Number != 103 || out.Played.Agreed != 103 || r.longestBatch.Load() < 10 {
			t.Errorf("%+v, %+v, in batches of %d", out, out.Played, r.longestBatch.Load())
		}
		r.expectRefusal(number(104), "ends before command 104", "--until 103")
		r.expectRefusal(service.Until{Time: time.Now().Add(time.Hour).UnixNano()}, "only known to be complete", "--until 103")
		r.expectRefusal(service.Until{Time: 1}, "did not exist")
	})
}

func TestAnIdleGroupDiffersFromAMissingPiece_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		had := len(r.keys("log"))
		r.propose("b")
		r.rest()
		idle, pieces := now(), r.keys("log")
		r.rest()
		if r.expect(idle, "a@1 b@1"); len(r.keys("log")) != len(pieces) {
			t.Errorf("an idle group has got pieces: %q", r.keys("log"))
		}
		for _, key := range pieces[had:] {
			r.store.Swap(key, nil)
		}
		r.expectRefusal(idle, "missing", "--until 1")
		r.expectRefusal(latest, "missing", "--until 1")
		if s := r.spans(); len(s) != 1 || s[0].Then != archive.Missing {
			t.Errorf("%+v", s)
		}
		time.Sleep(60 * 8 * time.Second) // the leader looks at the store again
		r.expect(latest, "a@1 b@1")
	})
}

func TestAFaultyPieceNamesTheLastPoint_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		before := r.keys("log")
		r.propose("b")
		r.rest()
		r.propose("c")
		r.rest()
		key := r.keys("log")[len(before)]
		whole := r.store.Swap(key, nil)
		flipped := bytes.Clone(whole)
		flipped[len(flipped)/2]++
		other := r.store.Swap(before[len(before)-1], nil)
		r.store.Swap(before[len(before)-1], other)
		for word, fault := range map[string][]byte{"missing": nil, "is damaged": flipped, "damaged": whole[:len(whole)-1], key: other} {
			r.store.Swap(key, fault)
			r.expectRefusal(latest, word, "--until 1")
			r.expect(number(1), "a@1")
			if _, err := r.archive().Check(r.ctx, "g"); err == nil || !strings.Contains(err.Error(), word) {
				t.Errorf("checked: %v; expected %q", err, word)
			}
		}
		r.store.Swap(key, whole)
		out, err := backup.VerifyUntil(r.ctx, r.node(), backup.Moment{Archive: r.archive()}, backup.RestoreOptions{Only: []string{"g"}, TempDir: t.TempDir()})
		if err != nil || out[0].Result != backup.Verified || out[0].Number != 3 {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

// The old leader never reaches the store again, and the logs are gone: only a follower's spool has the entries.
func TestANewLeaderLeavesNoGap_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		old := r.leader()
		old.cutOff.Store(true)
		r.propose("a")
		r.outrunLogs()
		r.cluster.Stop(old.Member)
		r.rest()
		if s := r.spans(); len(s) != 1 || s[0].LastCommand < 20 || r.metric("diarchy_archive_gaps_total") != 0 {
			t.Errorf("%+v", s)
		}
		out, err := backup.VerifyUntil(r.ctx, r.node(), backup.Moment{Archive: r.archive(), Until: number(1)}, backup.RestoreOptions{Only: []string{"g"}, TempDir: t.TempDir()})
		if err != nil || out[0].Result != backup.Verified {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestANodeThatStopsShipsItsLastCommands(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		leader := r.leader()
		for _, n := range r.nodes {
			n.cutOff.Store(n != leader)
		}
		r.propose("a")
		r.cluster.Stop(leader.Member)
		leader.stop()
		if s := r.spans(); s[0].LastCommand != 1 {
			t.Errorf("%+v", s)
		}
	})
}

// The writer sees the same when the applier has answered a command, and is slow to spool it.
func TestANodeThatStopsShipsWhatItAppliesAfterTheHandover(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		leader := r.leader()
		for _, n := range r.nodes {
			n.cutOff.Store(n != leader)
		}
		replicas := leader.Node.Replicas()
		g := replicas[slices.IndexFunc(replicas, func(g *replica.Group) bool { return g.Identity().Name == "g" })]
		held := make(chan struct{})
		r.held.Store(&held)
		var calls sync.WaitGroup
		calls.Go(func() {
			if _, err := leader.Node.Propose(r.ctx, "g", service.Command{Data: []byte("a")}); !errors.Is(err, engine.ErrMaybe) {
				t.Errorf("the handover did not overtake the command: %v", err)
			}
		})
		synctest.Wait()
		calls.Go(func() { r.cluster.Stop(leader.Member) })
		for changed := g.EngineChanged(); g.EngineStatus().Role == engine.RoleLeader; changed = g.EngineChanged() {
			<-changed
		}
		time.Sleep(testPace.Every) // the writer ships what the spool had at the handover, and has a round as follower
		synctest.Wait()
		close(held)
		calls.Wait()
		leader.stop()
		if s := r.spans(); s[0].LastCommand != 1 {
			t.Errorf("%+v", s)
		}
	})
}

func TestAStoreThatIsAwayForLongLeavesAGap_extended(t *testing.T) {
	pace := testPace
	pace.Spool.Bytes = 8 << 10
	onEachEngine(t, pace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		comeBack := r.store.Leave()
		lost := r.propose("b")
		r.outrunLogs()
		r.rest()
		if lag := r.metric("diarchy_archive_lag_seconds"); lag < 15 {
			t.Errorf("the lag is %v", lag)
		}
		comeBack()
		r.propose("c")
		r.rest()
		if s := r.spans(); len(s) != 2 || s[0].Then != archive.Gap || r.metric("diarchy_archive_gaps_total") != 1 || r.metric("diarchy_archive_lag_seconds") != 0 {
			t.Errorf("%+v", s)
		}
		r.expectRefusal(number(lost), "gap", "--until 1")
		r.expect(number(1), "a@1")
		r.expect(latest, r.state("g"))
		if _, err := r.archive().Check(r.ctx, "g"); err != nil {
			t.Errorf("a gap is no fault: %v", err)
		}
	})
}

// With the smallest pieces, decisions and outcomes are in later ones than what they decide.
func TestSkipsUpgradesSwitchesAndRestoresArePlayed_extended(t *testing.T) {
	pace := testPace
	pace.PieceBytes, pace.Spool.SegmentBytes = 1, 1
	onEachEngine(t, pace, func(t *testing.T, r *rig) {
		r.propose("a")
		var saved bytes.Buffer
		_, err := r.node().Backup(r.ctx, "g", &saved)
		r.must(err)
		skipped := r.propose("throw")
		r.rest() // a follower tries no build before it has heard of the skip
		r.deploy("2")
		r.propose("b")
		other := map[string]string{"raft": "vsr", "vsr": "raft"}[r.engine]
		_, err = r.node().SwitchEngine(r.ctx, "g", service.SwitchRequest{Engine: other})
		r.must(err)
		r.rest()
		r.deploy("3")
		third := r.propose("c")
		beforeRestore := now()
		_, err = r.node().Restore(r.ctx, "g", &saved, service.RestoreOptions{})
		r.must(err)
		r.propose("d")
		r.rest()
		if s := r.spans(); len(s) != 1 {
			t.Errorf("%+v", s)
		}
		r.expect(number(skipped), "a@1")
		if out := r.expect(number(third-1), "a@1 b@2"); !strings.Contains(out.Played.Machine, "list@2") {
			t.Errorf("%+v", out.Played)
		}
		r.expect(beforeRestore, "a@1 b@2 c@3")
		r.expect(latest, "a@1 d@3")
		r.expectRefusal(number(third+1), "no command")

		r.signers.Store(new(signed.Key("bob").Allowed("list*")))
		r.expect(number(1), "a@1")
		r.expectRefusal(latest, "key")
		plan, err := backup.Moment{Archive: r.archive()}.PlanOf(r.ctx, "g")
		r.must(err)
		var export bytes.Buffer
		r.must(plan.Export(r.ctx, &export))
		if err := r.node().Play(r.ctx, "g", &export, latest, &saved); err == nil || !strings.Contains(err.Error(), "key") {
			t.Errorf("a program that the node has, but no longer allows: %v", err)
		}
	})
}

func TestAnotherBuildIsNoticed_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		r.otherBuild.Store(true)
		r.expectRefusal(latest, "differ from the group's by command 1", "--any-version")
		if out, err := r.restore(r.archive(), latest, true); err != nil || !strings.Contains(out.Why, "differ by command 1") {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestStatesAreAddedAndOldOnesDeleted_extended(t *testing.T) {
	pace := testPace
	pace.Pieces = 4
	onEachEngine(t, pace, func(t *testing.T, r *rig) {
		var times []service.Until
		var states []string
		for i := range 12 {
			if i == 2 || i == 4 {
				r.deploy(fmt.Sprint(i))
			}
			r.propose(fmt.Sprint(i))
			times, states = append(times, now()), append(states, r.state("g"))
			time.Sleep(3 * time.Second)
		}
		r.rest()
		before := len(r.store.Keys("/groups/g_"))
		// A state is due after four pieces, and may be from the middle of them.
		if n, pieces := len(r.keys("states")), len(r.keys("log")); n < 3 || n > 1+pieces/2 || len(r.spans()) != 1 {
			t.Fatalf("%q for %d pieces, %+v", r.keys("states"), pieces, r.spans())
		}
		const kept = 9
		r.must(r.archive().Prune(r.ctx, time.Unix(0, times[kept].Time), r.node().Groups))
		if left := r.store.Keys("/groups/g_"); len(left) > before*2/3 || len(r.keys("programs")) != 1 {
			t.Errorf("of %d objects, these are left: %q", before, left)
		}
		r.expectRefusal(times[0], "begins later")
		for i := kept; i < len(times); i++ {
			r.expect(times[i], states[i])
		}

		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		r.rest()
		r.must(r.archive().Prune(r.ctx, time.Unix(0, times[kept].Time), r.node().Groups))
		r.expect(latest, states[len(states)-1])
		gone := now()
		r.rest() // a new state of the catalogue may be in the store before the piece that leads to it
		r.expectRefusal(gone, `had no group "g"`)
		r.must(r.archive().Prune(r.ctx, time.Now(), r.node().Groups))
		if left := r.store.Keys("/groups/g_"); len(left) != 0 {
			t.Errorf("a destroyed group has left %q", left)
		}
	})
}

func TestAGroupThatIsMadeAgainIsAnother_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		first := now()
		r.rest()
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Engine: r.engine, Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		r.rest()
		r.expect(first, "a@1")
		r.expect(latest, "")
	})
}

func TestALostClusterReturnsWithItsPrograms_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.deploy("2")
		r.propose("b")
		r.rest()
		for _, n := range r.nodes {
			n.stop()
			r.cluster.Stop(n.Member)
		}
		fresh := newRig(t, r.store, testPace)
		fresh.rest()
		a, _, err := backup.Choose(r.ctx, r.store, "")
		r.must(err)
		for _, want := range []string{backup.Restored, backup.Skipped} {
			out, err := backup.RestoreUntil(r.ctx, fresh.node(), backup.Moment{Archive: a}, backup.RestoreOptions{TempDir: t.TempDir()})
			if err != nil || len(out) != 2 || out[1].Result != want {
				t.Fatalf("%+v, %v", out, err)
			}
		}
		fresh.propose("c")
		fresh.rest()
		fresh.expect(latest, "a@1 b@2 c@2")
		if _, _, err := backup.Choose(r.ctx, r.store, ""); err == nil || !strings.Contains(err.Error(), "--cluster") {
			t.Errorf("two clusters with data: %v", err)
		}
	})
}

func TestAPlaceThatIsNotSharedIsRefused_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		leader, own := r.leader(), memstore.New()
		leader.stop()
		r.write(leader, own)
		r.propose("a")
		r.rest()
		if keys := own.Keys("/groups/"); len(keys) != 0 || r.metric("diarchy_archive_lag_seconds") < 15 {
			t.Errorf("it has written %q", keys)
		}
	})
}

func TestQuietGroupGetsAStateByAge_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		const retention = time.Minute
		for _, n := range r.nodes {
			n.writer.SetRetention(retention)
		}
		r.propose("a", "b")
		r.rest()
		if states := r.states(); len(states) != 1 {
			t.Fatalf("within the retention: %v", states)
		}
		pieces := r.keys("log")
		time.Sleep(2 * retention)
		r.must(r.archive().Prune(r.ctx, time.Now().Add(-retention), r.node().Groups))
		if left := r.keys("log"); slices.ContainsFunc(pieces, func(key string) bool { return slices.Contains(left, key) }) {
			t.Errorf("after twice the retention, %v are left of %v", left, pieces)
		}
		r.expect(service.Until{}, "a@1 b@1")
		states := r.states()
		time.Sleep(2 * retention)
		if now := r.states(); !slices.Equal(now, states) {
			t.Errorf("an idle group gets further states: %v, then %v", states, now)
		}
	})
}
