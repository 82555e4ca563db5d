package replica

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
)

func withConsumers(r *rig, _ *talker) { r.cfg.ClusterLevel = func() int { return level.Consumers } }

// consuming runs a test with the consumer "c", which selects all events.
func consuming(t *testing.T, set func(*rig, *talker), test func(*testing.T, *talkRig)) {
	talking(t, func(r *rig, m *talker) {
		withConsumers(r, m)
		if set != nil {
			set(r, m)
		}
	}, func(t *testing.T, r *talkRig) {
		r.changeConsumer(service.ConsumerCreate, service.EventID{})
		test(t, r)
	})
}

func (r *talkRig) changeConsumer(op service.ConsumerOp, event service.EventID) {
	r.t.Helper()
	r.must(r.g.Consumers().Change(r.t.Context(), service.ConsumerChange{Op: op, Consumer: "c", Prefix: true, Event: event}))
}

func (r *talkRig) fetch(f service.Fetch) (service.Delivery, error) {
	f.Consumer = "c"
	return r.g.Consumers().Fetch(r.t.Context(), f)
}

// expectBacklog fetches one event at a time, because a batch that is fetched again is halved.
func (r *talkRig) expectBacklog(topics string) (events []service.DeliveredEvent) {
	r.t.Helper()
	var got []string
	for f := (service.Fetch{MaxEvents: 1}); ; {
		d, err := r.fetch(f)
		if len(d.Events) == 0 {
			if err != nil || strings.Join(got, " ") != topics {
				r.t.Fatalf("%q, %v; want %q", got, err, topics)
			}
			return events
		}
		events, got, f.After = append(events, d.Events[0]), append(got, d.Events[0].Topic), d.Events[0].ID
	}
}

func (r *talkRig) expectRewind(survived service.EventID) {
	r.t.Helper()
	if _, err := r.fetch(service.Fetch{}); !errors.Is(err, engine.ErrConsumerRewound) || engine.AsError(err).LastEvent != survived.String() {
		r.t.Fatalf("%v, want a rewind to %s", err, survived)
	}
}

func TestBacklogSurvivesRestarts(t *testing.T) {
	for _, isDurable := range []bool{false, true} {
		consuming(t, func(r *rig, m *talker) {
			m.can.Durable, r.cfg.Dir, r.cfg.Limits.ResultBytes = isDurable, t.TempDir(), 100
		}, func(t *testing.T, r *talkRig) {
			synctest.Wait()
			r.session(1)
			r.say(1, "emit acknowledged 1")
			r.changeConsumer(service.ConsumerAck, r.expectBacklog("acknowledged")[0].ID)
			r.say(0, "emit small 3")
			r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
			r.say(0, "emit large 101")
			want := r.expectBacklog("small notice large")
			if len(want[0].Data) != 3 || want[0].Oversized || !want[2].Oversized {
				t.Fatalf("%+v", want)
			}
			r.restart()
			if isDurable { // it has executed nothing again
				r.expectNotices(fsm.Notice{Kind: fsm.CallerEnded, Caller: 1})
			}
			losePower := func() { r.must(os.RemoveAll(filepath.Join(r.cfg.Dir, resultstore.EmittedDir))) }
			for i, before := range []func(){func() {}, losePower, r.snapshot} {
				before()
				r.restart()
				if got := r.expectBacklog("small notice large"); !reflect.DeepEqual(got, want) {
					t.Fatalf("durable %v, restart %d: %+v, want %+v", isDurable, i, got, want)
				}
			}
		})
	}
}

func TestEventsOfABatchThatWasStoredBeforeACrash(t *testing.T) {
	consuming(t, func(_ *rig, m *talker) { m.can.Durable = true }, func(t *testing.T, r *talkRig) {
		synctest.Wait()
		r.m.diesLate = true
		r.say(0, "emit a 1")
		r.expectBacklog("a")
	})
}

func TestFirstTimerOfABuildCausesNoReplay(t *testing.T) {
	consuming(t, func(r *rig, m *talker) { m.can.Durable, r.cfg.Dir = true, t.TempDir() }, func(t *testing.T, r *talkRig) {
		synctest.Wait()
		r.must(r.g.proposer.tick(t.Context()))
		r.session(1)
		r.say(1, "wait")
		r.close()
		r.m.can.Ticks = true
		r.open()
		r.expectBacklog("")
		if len(r.m.waiting) != 1 {
			t.Error("the command was executed again")
		}
	})
}

func TestConsumerGetsWhatTheRingDrops(t *testing.T) {
	flooding(t, true, 100, func(t *testing.T, r *talkRig, _ *flooder) {
		withConsumers(r.rig, nil)
		r.restart()
		r.changeConsumer(service.ConsumerCreate, service.EventID{})
		r.say(2, "wait flood")
		if d, err := r.fetch(service.Fetch{}); len(d.Events) != 100 {
			t.Fatal(len(d.Events), err)
		}
	})
}

func TestRestoreStopsConsumers(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		r.say(0, "emit kept 1")
		var archive bytes.Buffer
		_, err := r.g.Backup(t.Context(), &archive)
		r.must(err)
		r.must(r.g.Consumers().Change(t.Context(), service.ConsumerChange{Op: service.ConsumerCreate, Consumer: "later", Topic: "lost"}))
		r.say(0, "emit lost 1")
		events := r.expectBacklog("kept lost")
		r.changeConsumer(service.ConsumerAck, events[1].ID)
		r.must(r.restore(t.Context(), r.stagedFrom(archive.Bytes())))
		r.restart()
		r.expectRewind(events[0].ID)
		r.changeConsumer(service.ConsumerResume, events[0].ID)
		if again := r.expectBacklog("kept notice"); again[0].ID != events[0].ID || again[1].ID.Compare(events[1].ID) <= 0 {
			t.Errorf("%+v after %+v", again, events)
		}
		if later := r.g.Status().Consumers[1]; !later.Rewound || later.Events != 0 || later.Survived.Compare(events[1].ID) >= 0 {
			t.Errorf("%+v", later)
		}
	})
}

func TestImportKeepsKeysAndBacklogs(t *testing.T) {
	for _, isDurable := range []bool{false, true} {
		consuming(t, func(r *rig, m *talker) { m.can.Durable, r.cfg.Dir = isDurable, t.TempDir() }, func(t *testing.T, r *talkRig) {
			order := keyed("order", []byte("emit waiting 1"))
			r.expectResult(order, nil, false)
			expiry := r.g.a.keys.Load().NextExpiry()
			waiting := r.expectBacklog("waiting")[0].ID
			spool, err := os.CreateTemp(t.TempDir(), "")
			r.must(err)
			defer spool.Close()
			var archive bytes.Buffer
			r.must(WriteBackup(t.Context(), &archive, r.m, fsm.Opened{Name: "talker"}, spool))
			r.must(r.restore(t.Context(), r.stagedFrom(archive.Bytes())))
			r.restart()
			r.expectRewind(waiting)
			r.changeConsumer(service.ConsumerResume, waiting)
			r.expectResult(order, nil, true)
			r.expectBacklog("waiting notice")
			if moved := r.g.a.keys.Load().NextExpiry() - expiry; moved != 0 {
				t.Errorf("the key's expiry has moved by %s", time.Duration(moved))
			}
		})
	}
}

func TestRecoveryStopsConsumersAndKeepsTheIDs(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.say(1, "emit kept 1")
		kept := r.expectBacklog("kept")[0].ID
		r.cfg.Identity.Incarnation = 1 << 16
		r.restart()
		time.Sleep(time.Second)
		r.expectRewind(kept)
		r.changeConsumer(service.ConsumerResume, kept)
		r.restart()
		r.expectBacklog("kept notice")
	})
}

func TestOneProcessIsActive(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		turnOf := func(process string) uint64 {
			d, err := r.fetch(service.Fetch{Process: process, LeaseOnly: true, Wait: 4 * time.Second})
			r.must(err)
			return d.Turn
		}
		r.say(0, "emit a 1")
		first := turnOf("ann")
		for range 5 {
			if turnOf("bob") != 0 || turnOf("ann") != first {
				t.Fatal("a renewed lease has ended")
			}
		}
		r.restart()
		if turnOf("bob")+turnOf("cid") != 0 {
			t.Fatal("a new leader has ended the lease early")
		}
		second := turnOf("bob")
		ack := service.ConsumerChange{Op: service.ConsumerAck, Consumer: "c", Turn: first, Event: r.g.Status().Consumers[0].Newest}
		_, err := r.fetch(service.Fetch{Process: "ann", Turn: first})
		if second <= first || !errors.Is(err, engine.ErrConsumerReplaced) || !errors.Is(r.g.Consumers().Change(t.Context(), ack), engine.ErrConsumerReplaced) {
			t.Fatal(first, second, err)
		}
		r.must(r.g.Consumers().Change(t.Context(), service.ConsumerChange{Op: service.ConsumerRelease, Consumer: "c", Turn: second}))
		r.expectBacklog("a")
	})
}

func TestProcessesThatCannotRenewDrainTheBacklog(t *testing.T) {
	for _, processes := range [][]string{{"ann", "bob"}, {"ann", "bob", "cid"}} {
		consuming(t, nil, func(t *testing.T, r *talkRig) {
			const events = 5
			for range events {
				r.say(0, "emit a 1")
			}
			var delivered atomic.Int32
			var running sync.WaitGroup
			for _, process := range processes {
				running.Go(func() {
					for delivered.Load() < 4*events && r.g.Status().Consumers[0].Events > 0 {
						d, _ := r.fetch(service.Fetch{Process: process, MaxEvents: 1, Wait: time.Second})
						for _, e := range d.Events {
							delivered.Add(1)
							time.Sleep(service.LeaseDefault * 9 / 2)
							_ = r.g.Consumers().Change(t.Context(), service.ConsumerChange{Op: service.ConsumerAck, Consumer: "c", Turn: d.Turn, Event: e.ID})
						}
					}
				})
			}
			running.Wait()
			if got := int(delivered.Load()); got != events+len(processes)-1 {
				t.Errorf("%d processes got %d events", len(processes), got)
			}
		})
	}
}

func TestStalledProcessIsReplaced(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		fetch := func(process string) bool {
			d, err := r.fetch(service.Fetch{Process: process, LeaseOnly: true, Lease: 2 * time.Second, Wait: time.Second})
			r.must(err)
			return d.Turn != 0
		}
		expectTurn := func(what, active, waiting string, want time.Duration) {
			t.Helper()
			began := time.Now()
			for fetch(active) && !fetch(waiting) && time.Since(began) < 3*time.Minute {
			}
			if got := time.Since(began).Truncate(10 * time.Second); got != want {
				t.Fatalf("%s, %s was active for %s; want %s", what, active, got, want)
			}
		}
		expectTurn("without events", "ann", "bob", 3*time.Minute)
		r.say(0, "emit a 1")
		first := r.g.Status().Consumers[0].Newest
		r.say(0, "emit b 1")
		expectTurn("at an event", "ann", "bob", time.Minute)
		expectTurn("at the same event", "bob", "ann", 2*time.Minute)
		r.changeConsumer(service.ConsumerAck, first)
		expectTurn("after a quick acknowledgement", "ann", "bob", time.Minute)
	})
}

func TestRepeatedBatchIsHalvedAcrossProcesses(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		for range 4 {
			r.say(0, "emit a 1")
		}
		events := r.expectBacklog("a a a a")
		for i, want := range []int{4, 2, 1, 1} {
			time.Sleep(service.LeaseDefault) // the process before has died
			if d, err := r.fetch(service.Fetch{Process: string(rune('a' + i))}); len(d.Events) != want {
				t.Fatalf("process %d got %d events, want %d: %v", i, len(d.Events), want, err)
			}
		}
		if c := r.g.Status().Consumers[0]; c.Oldest != events[0].ID || c.DeliveredAlone != 2 {
			t.Errorf("%+v", c)
		}
		r.changeConsumer(service.ConsumerDelete, service.EventID{})
		r.changeConsumer(service.ConsumerCreate, service.EventID{})
		for range 4 {
			r.say(0, "emit a 1")
		}
		if d, err := r.fetch(service.Fetch{}); len(d.Events) != 4 {
			t.Errorf("a new consumer of that name got %d events: %v", len(d.Events), err)
		}
	})
}

func TestSkipCountsWhatItDrops(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		for range 4 {
			r.say(0, "emit a 1")
		}
		events := r.expectBacklog("a a a a")
		for _, c := range []struct{ through, want int }{{0, 1}, {0, 0}, {3, 3}, {1, 0}} {
			if got, err := r.g.Consumers().Skip(t.Context(), "c", events[c.through].ID); got != c.want || err != nil {
				t.Errorf("%+v: %d, %v", c, got, err)
			}
		}
		if c := r.g.Status().Consumers[0]; !c.Oldest.IsZero() {
			t.Errorf("%+v", c)
		}
	})
}

func TestInspectionOfABackupHasItsConsumers(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		r.say(0, "emit a 1")
		r.say(0, "emit b 1")
		var archive bytes.Buffer
		_, err := r.g.Backup(t.Context(), &archive)
		r.must(err)
		r.say(0, "emit c 1")
		info, err := InspectBackup(&archive)
		r.must(err)
		if c := info.Consumers; len(c) != 1 || c[0].Name != "c" || c[0].Events != 2 || c[0].Newest != r.expectBacklog("a b c")[1].ID {
			t.Errorf("%+v", c)
		}
	})
}

func TestWaitingFetchEnds(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*talkRig)
		want  error
	}{
		"event":      {func(r *talkRig) { r.say(0, "emit a 1") }, nil},
		"deletion":   {func(r *talkRig) { r.changeConsumer(service.ConsumerDelete, service.EventID{}) }, engine.ErrNoSuchConsumer},
		"quarantine": {func(r *talkRig) { r.quarantine() }, engine.ErrNotLeader},
		"restart":    {func(r *talkRig) { r.restart() }, engine.ErrStopped},
	} {
		consuming(t, nil, func(t *testing.T, r *talkRig) {
			ended := make(chan error, 1)
			go func() {
				_, err := r.fetch(service.Fetch{Wait: time.Hour, Lease: time.Hour})
				ended <- err
			}()
			synctest.Wait()
			endedEarly := len(ended) > 0
			c.event(r)
			time.Sleep(time.Second)
			if endedEarly || len(ended) == 0 || !errors.Is(<-ended, c.want) {
				t.Errorf("%s does not end the fetch with %v", name, c.want)
			}
		})
	}
}

func TestFollowerDeliversNothing(t *testing.T) {
	consuming(t, nil, func(t *testing.T, r *talkRig) {
		r.say(0, "emit a 1")
		r.expectBacklog("a")
		r.restartAsFollower()
		if _, err := r.fetch(service.Fetch{}); !errors.Is(err, engine.ErrNotLeader) {
			t.Error(err)
		}
	})
}

func TestFullBacklogRejectsCommandsButNotRelays(t *testing.T) {
	consuming(t, func(r *rig, _ *talker) { r.cfg.Limits.BacklogBytes = 1000 }, func(t *testing.T, r *talkRig) {
		emit := []byte("emit a 1000")
		r.expectResult(keyed("first", emit), nil, false)
		_, err := r.g.Propose(t.Context(), service.Command{Data: emit})
		r.expectRefusal(err, engine.ErrNoRoom, `consumer "c"`)
		r.expectResult(keyed("first", emit), nil, true)
		r.expectError(keyed("second", emit), engine.ErrNoRoom)
		id := r.expectBacklog("a")[0].ID.String()
		r.expectResult(keyed(id, emit), nil, false)
		r.expectError(keyed(id+"/2", emit), engine.ErrNoRoom)
		r.setLimits(service.Limits{BacklogBytes: 3000}, 1)
		r.expectResult(keyed("second", emit), nil, false)
		r.changeConsumer(service.ConsumerSkip, r.expectBacklog("a a a")[0].ID)
		r.expectResult(keyed("third", emit), nil, false)
	})
}

func TestDigestsCoverTheBacklog(t *testing.T) {
	var points [2]service.DigestPoint
	for i, size := range []int{1, 2} {
		consuming(t, nil, func(t *testing.T, r *talkRig) {
			r.say(0, "emit a", size)
			_, err := r.g.proposer.control(t.Context(), (&digests.Comparison{Restart: true}).Encode()) // the sums forget the event
			r.must(err)
			points[i] = r.g.Status().Digests.Points[0]
		})
	}
	if points[0] == points[1] {
		t.Error("two backlogs have the same digest")
	}
}

func TestConsumerNeedsItsLevelAndEvents(t *testing.T) {
	for _, set := range []func(*rig, *talker){nil, func(r *rig, m *talker) { withConsumers(r, m); m.can.Events = false }} {
		talking(t, set, func(t *testing.T, r *talkRig) {
			if err := r.g.Consumers().Change(t.Context(), service.ConsumerChange{Op: service.ConsumerCreate, Consumer: "c"}); !errors.Is(err, engine.ErrUnsupported) {
				t.Error(err)
			}
		})
	}
}
