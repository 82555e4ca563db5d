package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

// manyStates adds a state after every few pieces.
func manyStates() archive.Pace {
	pace := testPace
	pace.Pieces = 1
	return pace
}

func TestARestoreDoesNotNeedTheProgramOfTheCreation_extended(t *testing.T) {
	onEachEngine(t, manyStates(), func(t *testing.T, r *rig) {
		const former = signed.Key("bob")
		r.signers.Store(new(append(former.Allowed("list*"), deployer.Allowed("list*")...)))
		bundle, machine := former.Bundle("list", "1", "program 1")
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().PutProgram(r.ctx, "g", "", bytes.NewReader(bundle))
		r.must(err)
		_, err = r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Engine: r.engine, Machine: machine, Replicas: 3})
		r.must(err)
		r.rest()
		r.propose("a")
		r.deploy("2")
		r.rest()
		r.propose("b")
		r.rest()
		r.expect(latest, "a@1 b@2")
		r.signers.Store(new(deployer.Allowed("list*")))
		r.expect(latest, "a@1 b@2")
		r.expectRefusal(number(1), "key")
	})
}

// A named line has objects without content, which is enough for a plan.
type namedLine struct {
	archive.Archive
	group engine.GroupIdentity
	last  engine.Position
}

func (l *namedLine) add(folder string, at engine.Position, number uint64, time int64, rest string) {
	l.Store.(memstore.Store).Swap(fmt.Sprintf("continuous/%s/groups/%s_%s_%010d/%s/%020d-%d-%d-%s",
		l.Cluster, l.group.Name, l.group.ID, l.group.Incarnation, folder, at, number, time, rest), []byte{0})
	l.last = at
}

func (l *namedLine) state(at engine.Position, number uint64, time int64) {
	l.add("states", at, number, time, "0-true")
}

func (l *namedLine) piece(at engine.Position, number uint64, time int64) {
	l.add("log", at, number, time, fmt.Sprintf("%d-0", l.last))
}

func TestATimeBeforeARecoveryDoesNotLackWhatThatHasLost(t *testing.T) {
	t.Parallel()
	l := namedLine{Archive: archive.Archive{Store: memstore.New()}, group: engine.GroupIdentity{Name: "g", ID: engine.UUID{1}}}
	l.state(0, 0, 0)
	l.piece(50, 50, 100)
	l.group.Incarnation++ // at the time 200, by a survivor with 30 commands
	l.state(20, 20, 40)
	l.piece(35, 9000, 205)
	l.piece(40, 9005, 300)
	if p, err := l.Plan(t.Context(), l.group.ID, service.Until{Time: 150}); err == nil || !strings.Contains(err.Error(), "--until 50") {
		t.Errorf("%+v, %v", p, err)
	}
	for time, incarnation := range map[int64]uint32{99: 0, 205: 1, 250: 1, 0: 1} {
		if p, err := l.Plan(t.Context(), l.group.ID, service.Until{Time: time}); err != nil || p.Incarnation != incarnation {
			t.Errorf("until %d: %+v, %v", time, p, err)
		}
	}
}

func TestTheCatalogueOfTheLastMinuteOutlivesItsRecovery_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		between := now()
		r.propose("b")
		r.rest()
		for _, n := range r.nodes {
			n.stop()
		}
		r.store.Swap(r.store.Keys("progress.json")[0], nil)
		recovered := namedLine{Archive: r.archive(), group: engine.GroupIdentity{Name: service.SystemGroup, ID: catalogue.SystemGroupID(r.node().Cluster()), Incarnation: 1}}
		recovered.state(1000, 1000, now().Time)
		r.expect(between, "a@1")
	})
}

func TestAPlanKnowsWhatLiesBehindATimeFromTheFuture(t *testing.T) {
	t.Parallel()
	l := namedLine{Archive: archive.Archive{Store: memstore.New()}, group: engine.GroupIdentity{Name: "g", ID: engine.UUID{1}}}
	l.state(0, 0, 0)
	l.piece(10, 10, 100)
	l.piece(20, 20, 5000)
	l.piece(30, 9000, 200) // a restore has set the time back
	l.piece(40, 9010, 300)
	for time, number := range map[int64]uint64{50: 0, 150: 10, 250: 9000} {
		if p, err := l.Plan(t.Context(), l.group.ID, service.Until{Time: time}); err != nil || p.Least.Number != number {
			t.Errorf("until %d: %+v, %v", time, p, err)
		}
	}
}

// stopsEarly plays as if the second command had a time from the future.
type stopsEarly struct{ *framework.Node }

func (n stopsEarly) Play(ctx context.Context, group string, export io.Reader, _ service.Until, backup io.Writer) error {
	return n.Node.Play(ctx, group, export, number(1), backup)
}

func TestAPlayThatStopsEarlyIsRefused_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a", "b")
		r.rest()
		idle := now()
		r.rest()
		out, err := backup.VerifyUntil(r.ctx, stopsEarly{r.node()}, backup.Moment{Archive: r.archive(), Until: idle}, backup.RestoreOptions{Only: []string{"g"}, TempDir: t.TempDir()})
		if err != nil || out[0].Result != backup.Failed || !strings.Contains(out[0].Why, "--until 2") {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestADestroyedGroupReturnsAfterALongRest_extended(t *testing.T) {
	onEachEngine(t, manyStates(), func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "other", Engine: r.engine, Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		r.rest()
		horizon := time.Now()
		r.rest()
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		r.rest()
		r.must(r.archive().Prune(r.ctx, horizon, r.node().Groups))
		r.expect(number(1), "a@1")
		r.expect(latest, "a@1")
	})
}

// Its replicas go on until they hear of it, so its last commands are newer than its end in the catalogue.
func TestAGroupThatIsDestroyedUnderLoadReturns_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.cluster.SetRoundTrip("n1", "n2", 20*time.Millisecond)
		r.cluster.SetRoundTrip("n1", "n3", 20*time.Millisecond)
		r.cluster.SetRoundTrip("n2", "n3", 20*time.Millisecond)
		leader := r.leader().Node
		ctx, cancel := context.WithCancel(r.ctx)
		var writing sync.WaitGroup
		for range 10 {
			time.Sleep(2 * time.Millisecond)
			writing.Go(func() {
				for err := error(nil); err == nil; {
					_, err = leader.Propose(ctx, "g", service.Command{Data: []byte("a")})
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		err := r.node().DestroyGroup(r.ctx, "g", "g")
		r.rest()
		cancel()
		writing.Wait()
		out, failure := r.restore(r.archive(), latest, false)
		if err = errors.Join(err, failure); err != nil || out.Number == 0 {
			t.Errorf("%+v, %v", out, err)
		}
	})
}

func TestFollowersReportALeaderThatDoesNotArchive_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		leader := r.leader()
		leader.stop()
		r.propose("a")
		r.rest()
		if lag := r.metric("diarchy_archive_lag_seconds"); lag < 15 {
			t.Errorf("the lag is %v", lag)
		}
		time.Sleep(time.Minute)
		r.expectProblem("the leader's node keeps none")
		r.write(leader, r.store)
		r.rest()
		r.expectProblem("")
		if lag := r.metric("diarchy_archive_lag_seconds"); lag != 0 {
			t.Errorf("in the end the lag is %v", lag)
		}
	})
}

func TestStatusSaysWhyTheArchiveLags_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.rest()
		comeBack := r.store.Leave()
		r.propose("a")
		r.rest()
		r.expectProblem("")
		time.Sleep(time.Minute)
		r.expectProblem("the store is away")
		comeBack()
		r.rest()
		r.expectProblem("")
	})
}

func TestMendedSettingsKeepTheSpool_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		moveTo := func(store memstore.Store) {
			for _, n := range r.nodes {
				n.writer.Move(func() (archive.Store, error) { return store, nil })
			}
			r.store = store
			r.rest()
		}
		for _, n := range r.nodes {
			n.cutOff.Store(true)
		}
		r.propose("a")
		r.outrunLogs()
		moveTo(r.store)
		if s := r.spans(); len(s) != 1 || s[0].LastCommand < 20 {
			t.Errorf("%+v", s)
		}
		r.expect(number(1), "a@1")
		moveTo(memstore.New())
		r.expect(latest, r.state("g"))
	})
}

func TestTheAdviceForAFormerGroupLeadsToIt_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		r.rest()
		justBefore := now()
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Engine: r.engine, Machine: "plugin:list@1", Replicas: 3})
		r.must(err)
		r.rest()
		r.propose("another")
		r.rest()
		if _, err = r.restore(r.archive(), justBefore, false); err == nil {
			t.Fatal("nothing has said that the group was idle up to then")
		}
		_, advice, _ := strings.Cut(err.Error(), "--until ")
		until, err := service.ParseUntil(advice)
		r.must(err)
		r.expect(until, "a@1")
	})
}

func TestARestoreUnderATakenNameFails(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a", "b")
		r.rest()
		for i, want := range []string{backup.Restored, backup.Failed} {
			out, err := backup.RestoreUntil(r.ctx, r.node(), backup.Moment{Archive: r.archive(), Until: number(uint64(i + 1))},
				backup.RestoreOptions{Only: []string{"g"}, As: "before", TempDir: t.TempDir()})
			if err != nil || out[0].Result != want || r.state("before") != "a@1" {
				t.Fatalf("%+v, %v", out, err)
			}
		}
	})
}

func TestARestoreToAnEarlierTimeLeavesRemovedTokensOut_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		grant := func(name string, token byte) {
			rules := []service.AccessRule{{Right: "read", Groups: "g"}}
			r.must(r.node().SetAccess(r.ctx, service.Grant{Name: name, Token: bytes.Repeat([]byte{token}, 32), Rules: rules}))
		}
		grant("kept", 1)
		grant("leaked", 2)
		grant("renewed", 3)
		r.propose("a")
		before := now()
		r.rest()
		r.must(r.node().RemoveAccess(r.ctx, "leaked"))
		r.must(r.node().RemoveAccess(r.ctx, "renewed"))
		grant("renewed", 4)
		r.rest()
		lost := r.archive()
		r.image()

		expect := func(said string, want int) {
			t.Helper()
			fresh := newRig(t, memstore.New(), testPace)
			fresh.rest()
			out, err := backup.RestoreUntil(r.ctx, fresh.node(), backup.Moment{Archive: lost, Until: before}, backup.RestoreOptions{TempDir: t.TempDir(), Access: new(true)})
			r.must(err)
			fresh.rest()
			grants, _ := fresh.node().AccessRules()
			if len(grants) != want || grants[0].Name != "kept" || !strings.Contains(out[0].Why, said) {
				t.Errorf("%+v, %+v", grants, out)
			}
		}
		expect("removed since: the access of leaked, renewed", 1)
		var later []string
		for _, key := range r.store.Keys("/groups/system_") {
			var position, number uint64
			var time int64
			if n, _ := fmt.Sscanf(path.Base(key), "%d-%d-%d", &position, &number, &time); n == 3 && time > before.Time+10e9 {
				later = append(later, key)
			}
		}
		lost.Store = withoutKey{r.store, later}
		expect("may be back", 3)
		lost.Store = r.store
		for _, key := range later {
			r.store.Swap(key, nil)
		}
		expect("may be back", 3)
	})
}

// withoutKey is a store that cannot decrypt some objects.
type withoutKey struct {
	archive.Store
	locked []string
}

func (s withoutKey) Open(ctx context.Context, key string) (io.ReadCloser, error) {
	if slices.Contains(s.locked, key) {
		return nil, archive.ErrLocked
	}
	return s.Store.Open(ctx, key)
}

func TestARestoreOfTheCatalogueAloneLeavesItsGroupsWaiting_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		m := backup.Moment{Archive: r.archive()}
		r.image()
		fresh := newRig(t, memstore.New(), testPace)
		fresh.rest()
		_, err := backup.RestoreUntil(r.ctx, fresh.node(), m, backup.RestoreOptions{Only: []string{service.SystemGroup}, TempDir: t.TempDir()})
		r.must(err)
		fresh.rest()
		if fresh.has("awaits-restore") == "" {
			t.Error("the empty group does not await its data")
		}
	})
}

// asClient lists the groups as the command line sees them.
type asClient struct{ backup.Cluster }

func (c asClient) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	groups, err := c.Cluster.Groups(ctx)
	groups = slices.Clone(groups)
	for i := range groups {
		groups[i].RestoreFirst = false
	}
	return groups, err
}

func TestAGroupThatAwaitsItsRestoreIsNotBackedUpAsEmpty_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.must(r.node().DestroyGroup(r.ctx, "g", "g"))
		_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{Name: "g", Machine: "plugin:list@1", Replicas: 3, ForRestore: true})
		r.must(err)
		r.rest()
		r.expectRefusal(latest, "had not loaded its data", "--cluster")
		saved, err := backup.Save(r.ctx, asClient{r.node()}, io.Discard, backup.SaveOptions{TempDir: t.TempDir()})
		if r.must(err); !strings.Contains(fmt.Sprint(saved.Missing()), "had not loaded its data") {
			t.Errorf("the backup lacks: %v", saved.Missing())
		}
	})
}

func TestAGroupThatARestoreCreatesRefusesCommandsUntilItIsLoaded_extended(t *testing.T) {
	for _, only := range [][]string{nil, {"g"}} { // the restore of the catalogue creates it, or its own
		onEachEngine(t, testPace, func(t *testing.T, r *rig) {
			r.propose("a")
			r.rest()
			m := backup.Moment{Archive: r.archive()}
			r.image()
			fresh := newRig(t, memstore.New(), testPace)
			fresh.rest()
			restore := func(want string) {
				t.Helper()
				fresh.cannotLoad.Store(want == backup.Failed)
				out, err := backup.RestoreUntil(r.ctx, fresh.node(), m, backup.RestoreOptions{Only: only, TempDir: t.TempDir()})
				if err != nil || out[len(out)-1].Result != want {
					t.Fatalf("%+v, %v; expected %s", out, err, want)
				}
				fresh.rest()
			}
			restore(backup.Failed)
			ctx, cancel := context.WithTimeout(r.ctx, 5*time.Second)
			defer cancel()
			if _, err := fresh.node().Propose(ctx, "g", service.Command{Data: []byte("early")}); !errors.Is(err, engine.ErrBusy) {
				t.Errorf("a command gets: %v", err)
			}
			if fresh.has("awaits-restore") == "" {
				t.Error("the status does not say that the group is empty")
			}
			restore(backup.Restored)
			if fresh.propose("b"); fresh.state("g") != "a@1 b@1" || fresh.has("awaits-restore") != "" {
				t.Errorf("%q, %s", fresh.state("g"), fresh.has("awaits-restore"))
			}
		})
	}
}
