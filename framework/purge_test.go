package framework_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/residue"
	"github.com/diarchy/diarchy/storage"
)

const erased = "ines.7Qx@example.org"

// purgedKV throws on a command that begins with "throw", and may be unable to load a state.
type purgedKV struct {
	fsm.Machine
	cannotLoad *atomic.Bool
}

func (m purgedKV) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	for _, e := range b.Entries {
		if bytes.HasPrefix(e.Data, []byte("throw")) {
			return &fsm.Crash{Source: fsm.InCommand, Cause: fsm.ByException, Command: e.Index, Text: string(e.Data)}
		}
	}
	return m.Machine.Apply(ctx, b, results)
}

func (m purgedKV) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if m.cannotLoad.Load() {
		return errors.New("it cannot load its own state")
	}
	return m.Machine.Restore(ctx, info, r)
}

func (r *switchRig) propose(command []byte) {
	r.t.Helper()
	_, err := r.group.Propose(r.t.Context(), command)
	r.must(err)
}

// writeAndDelete leaves the text in the log and in an event.
func (r *switchRig) writeAndDelete() {
	r.propose(kv.Put(erased, []byte(erased), 0))
	r.propose(kv.Delete(erased))
}

func (r *switchRig) holders() string {
	paths, err := residue.Find(storage.OS, r.Dir, erased)
	r.must(err)
	return strings.Join(paths, "\n")
}

// plant writes the text into a file below the directory of the groups.
func (r *switchRig) plant(node string, names ...string) string {
	path := filepath.Join(r.Dir, node, "groups", filepath.Join(names...))
	r.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(erased), 0o600)))
	return path
}

func (r *switchRig) purge() (service.PurgeReport, error) {
	return r.admin().Purge(r.t.Context(), "g", false)
}

func TestPurgeLeavesNothingWhileClientsWrite_extended(t *testing.T) {
	for _, to := range []string{"raft", "vsr"} {
		t.Run(to, func(t *testing.T) {
			switching(t, func() fsm.Machine { return purgedKV{kv.New(), new(atomic.Bool)} }, func(t *testing.T, r *switchRig) {
				r.switchTo(service.SwitchRequest{Engine: to})
				r.must(r.group.SetOnCrash(t.Context(), "skip"))
				before := r.settle()
				present, err := r.admin().NextEvents(t.Context(), "g", service.EventQuery{})
				r.must(err)
				_, _ = r.group.Propose(t.Context(), []byte("throw "+erased))
				r.writeAndDelete()
				time.Sleep(5 * time.Second) // the followers catch up
				r.plant("n1", before.ID.String(), "replica", "replaced-20000101T000000Z", "db")
				r.plant("n2", before.ID.String(), "replica", "command-7")
				r.plant("n2", before.ID.String(), "replica", "events.cache")
				r.plant("n4", before.ID.String()+".unfit", "replica", "db")
				held := r.holders()
				for _, place := range []string{"/engine", "/skipped/"} {
					if !strings.Contains(held, place) {
						t.Errorf("nothing was planted in %s:\n%s", place, held)
					}
				}
				if rep, err := r.admin().Purge(t.Context(), "g", true); err != nil || len(rep.Copies) != 6 || r.holders() != held {
					t.Fatalf("the dry run: %+v, %v", rep, err)
				}
				stop := make(chan func() time.Duration)
				time.AfterFunc(1900*time.Millisecond, func() { // just before the first change
					r.add()
					stop <- r.load()
				})
				rep, err := r.purge()
				t.Log("the longest write has taken", (<-stop)())
				if err != nil || !slices.Equal(rep.Nodes, []string{"n1", "n2", "n3"}) || len(rep.Remains) != 1 {
					t.Fatalf("%+v, %v", rep, err)
				}
				if held := r.holders(); held != "" {
					t.Errorf("left in:\n%s", held)
				}
				for _, name := range rep.Nodes {
					n := r.nodes[name].Node
					status, err := n.GroupStatus(t.Context(), "g")
					r.must(err)
					if text, _ := json.Marshal(status); bytes.Contains(text, []byte(erased)) {
						t.Errorf("the status on %s: %s", name, text)
					}
					noEntry := func(service.TailEntry) error { return errors.New("there is an entry") }
					if err := n.TailFrom(t.Context(), "g", service.Token{Number: rep.Number}, noEntry); !errors.Is(err, engine.ErrCompacted) {
						t.Errorf("the tail on %s: %v", name, err)
					}
					if _, err := n.NextEvents(t.Context(), "g", service.EventQuery{After: present.Position, Prefix: true}); !errors.Is(err, engine.ErrCompacted) {
						t.Errorf("the events on %s: %v", name, err)
					}
				}
				for _, name := range rep.Nodes {
					r.Stop(r.nodes[name])
				}
				for _, name := range rep.Nodes {
					r.start(name)
				}
				if s := r.settle(); s.Era.Number != before.Era.Number+1 || s.Engine != to {
					t.Errorf("era %d on %s", s.Era.Number, s.Engine)
				}
			})
		})
	}
}

func TestPurgeRefusesAndDeletesNothing_extended(t *testing.T) {
	var cannotLoad atomic.Bool
	switching(t, func() fsm.Machine { return purgedKV{kv.New(), &cannotLoad} }, func(t *testing.T, r *switchRig) {
		r.writeAndDelete()
		kept := r.plant("n1", r.settle().ID.String()+".contradicted", "db")
		expect := func(why string) {
			t.Helper()
			_, err := r.purge()
			if held := r.holders(); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), why) || !strings.Contains(held, kept) || !strings.Contains(held, "/engine/") {
				t.Errorf("got %v, expected %q; left in:\n%s", err, why, held)
			}
		}
		if _, err := r.group.Purge(t.Context(), ""); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("without a confirmation: %v", err)
		}
		cannotLoad.Store(true)
		expect("cannot load its own state")
		cannotLoad.Store(false)
		r.Stop(r.nodes["n3"])
		expect("the replica on n3 does not run")
	})
}

func TestPurgeNamesWhatItLeaves_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		r.must(r.group.CreateConsumer(t.Context(), client.ConsumerSpec{Name: "reports"}))
		_, err := r.group.WithIdempotencyKey("k").Propose(t.Context(), kv.Add("other", 1))
		r.must(err)
		foreign := r.plant("n2", r.settle().ID.String(), "replica", "my-copy")
		r.Stop(r.nodes["n4"])
		rep, err := r.nodes["n1"].Node.Purge(t.Context(), "g", false)
		r.must(err)
		for _, want := range []string{"consumer reports", "idempotency keys (1)", "node n4", foreign, "backups"} {
			if !strings.Contains(strings.Join(rep.Remains, "\n"), want) {
				t.Errorf("%q lacks %q", rep.Remains, want)
			}
		}
	})
}

func TestPurgeNamesTheReplicaOfAFormerMember_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		r.writeAndDelete()
		r.must(r.admin().Replace(t.Context(), "g", "n3", "n4", false))
		former := filepath.Join(r.Dir, "n3", "groups", r.settle().ID.String())
		time.Sleep(time.Minute) // n3 closes its replica
		rep, err := r.purge()
		if err != nil || len(rep.Remains) != 2 || !strings.HasPrefix(rep.Remains[0], former+" on node n3, a former member") {
			t.Fatalf("%q, %v", rep.Remains, err)
		}
		r.must(os.RemoveAll(former))
		if held := r.holders(); held != "" {
			t.Errorf("left in:\n%s", held)
		}
		r.must(r.admin().Replace(t.Context(), "g", "n4", "n3", false))
		r.settle()
	})
}

func TestPurgeKeepsACopyThatItHasNotShown_extended(t *testing.T) {
	for _, names := range [][]string{{"/replica/replaced-20000101T000000Z", "db"}, {".contradicted", "db"}} {
		switching(t, plainKV, func(t *testing.T, r *switchRig) {
			id, planted := r.settle().ID.String(), make(chan string)
			time.AfterFunc(time.Second, func() { planted <- r.plant("n2", id+names[0], names[1]) })
			_, err := r.purge()
			if path := <-planted; !errors.Is(err, engine.ErrMaybe) || r.holders() != path {
				t.Errorf("got %v; left in %q", err, r.holders())
			}
			if _, err := r.purge(); err != nil || r.holders() != "" {
				t.Errorf("the next purge: %v; left in %q", err, r.holders())
			}
		})
	}
}

func TestPurgePacksNoOldGroup_extended(t *testing.T) {
	withOldAndNewGroup(t, func(r *packedRig) {
		for _, group := range []string{"old", "new"} {
			_, err := r.nodes[0].Purge(r.ctx(time.Minute), group, false)
			r.must(err)
		}
		r.expectDefaults("after a purge")
	})
}
