package raftengine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

func (n *node) recover(members ...engine.Member) (engine.RecoverReport, error) {
	return Recover(context.Background(), n.Config, members)
}

func TestRecoverOneOfThree(t *testing.T) {
	for _, withSnapshot := range []bool{false, true} {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.option(trailingLogsOption, "0").Start()
			l := c.Leader()
			last := l.Write("a", "b")
			n := c.Nodes[0]
			n.Host.UntilThrough(last)
			var at engine.Position
			if withSnapshot {
				at = n.Snapshot("state")
			}
			c.Close()
			before, err := n.recover(engine.Member{ID: n.ID})
			if err != nil {
				t.Fatal(err)
			}
			if before.Last != last || before.Snapshot != at || len(before.Old) != 3 || len(before.New) != 1 {
				t.Errorf("report %+v; last was %d, the snapshot at %d", before, last, at)
			}
			n.Start()
			c.Leader(n)
			n.Write("c")
			want := []string{"a", "b", "c"}
			if withSnapshot {
				want = want[2:]
			}
			if got := n.Host.Data(); !slices.Equal(got, want) {
				t.Errorf("it received %v, want %v", got, want)
			}
			s := n.E.Status()
			if s.Membership.Voters() != 1 || !s.Membership.Committed || s.Term <= before.Term {
				t.Errorf("status after the recovery: %+v", s)
			}
			// The result is the same after a restart.
			n.Stop()
			n.Start()
			c.Leader(n).Write("d")
		})
	}
}

// survivorLog is the state of a survivor of a group of seven.
type survivorLog struct {
	term  uint64   // its current term
	terms []uint64 // of its commands, which follow the first configuration
}

// give stores the log. Each command names its index and term.
func (g survivorLog) give(t *testing.T, n *node, store string) (commands []string) {
	t.Helper()
	old := configurationOf([]engine.Member{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}, {ID: "w"}, {ID: "x"}, {ID: "y"}, {ID: "z"}})
	logs := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(old)}}
	for i, term := range g.terms {
		commands = append(commands, fmt.Sprintf("%d@%d;", i+2, term))
		logs = append(logs, &raft.Log{Index: uint64(i + 2), Term: term, Data: []byte(commands[i])})
	}
	b, err := openLog(store, &n.Config)
	if err != nil {
		t.Fatal(err)
	}
	saved := append(binary.BigEndian.AppendUint64(nil, 1), logs[0].Data...)
	if err := errors.Join(b.StoreLogs(logs), b.SetUint64(keyCurrentTerm, g.term), b.Set(keyMembers, saved), b.Close()); err != nil {
		t.Fatal(err)
	}
	return commands
}

// recoverAll recovers the replicas with each other as members.
func recoverAll(t *testing.T, ns ...*node) (reports []engine.RecoverReport) {
	t.Helper()
	var members []engine.Member
	for _, n := range ns {
		members = append(members, engine.Member{ID: n.ID})
	}
	for _, n := range ns {
		rep, err := n.recover(members...)
		if err != nil {
			t.Fatal(err)
		}
		reports = append(reports, rep)
	}
	return reports
}

// expectCommands writes one more command, and checks what each replica has received since its snapshot.
func expectCommands(t *testing.T, c *cluster, want ...string) {
	t.Helper()
	last := c.Leader().Write("after")
	for _, n := range c.Nodes {
		n.Host.UntilThrough(last)
		if got := n.Host.Data(); !slices.Equal(got, append(slices.Clone(want), "after")) {
			t.Errorf("%s has %v, want %v and one more", n.ID, got, want)
		}
	}
}

func TestMostCompleteSurvivorWins(t *testing.T) {
	for name, logs := range map[string]struct{ winner, loser survivorLog }{
		"longer":                           {survivorLog{2, []uint64{2, 2, 2}}, survivorLog{2, []uint64{2}}},
		"longer, the other has campaigned": {survivorLog{2, []uint64{2, 2, 2}}, survivorLog{9, []uint64{2, 2}}},
		"as long, of a later term":         {survivorLog{3, []uint64{1, 3}}, survivorLog{3, []uint64{1, 2}}},
		"shorter, of a later term":         {survivorLog{3, []uint64{1, 3}}, survivorLog{4, []uint64{1, 2, 2, 2}}},
	} {
		for place := range 2 {
			t.Run(fmt.Sprintf("%s/n%d", name, place+1), func(t *testing.T) {
				bubble(t, 2, func(t *testing.T, c *cluster) {
					want := logs.winner.give(t, c.Nodes[place], storeJournal)
					logs.loser.give(t, c.Nodes[1-place], storeJournal)
					for range 1 + place { // an operator may recover them twice
						if rep := recoverAll(t, c.Nodes...)[place]; int(rep.Last) != len(want)+1 || rep.UnusableEntries != 0 {
							t.Errorf("the report is %+v for %v", rep, want)
						}
					}
					c.Start()
					expectCommands(t, c, want...)
				})
			})
		}
	}
}

// Two survivors lag, and are a majority of the three. They wait for the third, which has more.
func TestRecoveredGroupWaitsForTheMostCompleteLog(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		want := survivorLog{2, []uint64{2, 2, 2}}.give(t, c.Nodes[2], storeJournal)
		for _, n := range c.Nodes[:2] {
			survivorLog{2, []uint64{2}}.give(t, n, storeJournal)
		}
		recoverAll(t, c.Nodes...)
		c.startTogether(c.Nodes[:2]...)
		time.Sleep(time.Minute) // in virtual time
		if s := c.Nodes[0].E.Status(); s.Leader != "" || !strings.Contains(s.Warning, "being recovered") {
			t.Errorf("without the third survivor: %+v", s)
		}
		c.Nodes[2].Start()
		expectCommands(t, c, want...)
		// From then on a majority is enough.
		c.Close()
		c.startTogether(c.Nodes[:2]...)
		c.Leader(c.Nodes[:2]...).Write("with two")
	})
}

// snapshotFiles returns a file of each snapshot, oldest first.
func snapshotFiles(t *testing.T, n *node, name string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.Config.Dir, snapstore.Dir, "*", name))
	if err != nil || len(files) != 2 {
		t.Fatalf("snapshots %q, %v", files, err)
	}
	return files
}

// The report is exact, and the replica starts with what the report says.
func TestRecoverDamaged_extended(t *testing.T) {
	type result struct {
		snapshot, last string // the last command in the snapshot, and in the log
		unusable       uint64
		snapshots      int
	}
	newestSnapshot := func(t *testing.T, n *node) { flip(t, n, "state-c") }
	cases := []struct {
		name   string
		damage func(*testing.T, *node)
		want   result
	}{
		{"an entry", func(t *testing.T, n *node) { flip(t, n, "entry-e") }, result{"c", "d", 2, 0}},
		{"the last entry", func(t *testing.T, n *node) { flip(t, n, "entry-f") }, result{"c", "e", 1, 0}},
		{"the snapshot's entry", func(t *testing.T, n *node) { flip(t, n, "entry-c") }, result{"c", "f", 0, 0}},
		{"a snapshot and an entry in it", func(t *testing.T, n *node) { newestSnapshot(t, n); flip(t, n, "entry-c") }, result{"a", "b", 4, 1}},
		{"a snapshot's description", func(t *testing.T, n *node) {
			if err := os.Truncate(snapshotFiles(t, n, snapstore.MetaFile)[1], 9); err != nil {
				t.Fatal(err)
			}
		}, result{"a", "f", 0, 1}},
	}
	commands := []string{"a", "b", "c", "d", "e", "f"}
	for _, store := range []string{storeJournal, storeWAL, storeBolt} {
		for _, tc := range cases {
			t.Run(store+"/"+tc.name, func(t *testing.T) {
				bubble(t, 1, func(t *testing.T, c *cluster) {
					c.option(logStoreOption, store).option(trailingLogsOption, "9").Start()
					n, at := c.Leader(), map[string]engine.Position{}
					for _, x := range commands {
						if at[x] = n.Write("entry-" + x); x == "a" || x == "c" {
							n.Host.UntilThrough(at[x])
							n.Snapshot("state-" + x)
						}
					}
					waitForLogEnd()
					n.Stop()
					tc.damage(t, n)
					rep, w := recoverAll(t, n)[0], tc.want
					if rep.Snapshot != at[w.snapshot] || rep.Last != at[w.last] || rep.UnusableEntries != w.unusable || rep.DamagedSnapshots != w.snapshots {
						t.Errorf("the report is %+v, want %+v with the positions %v", rep, w, at)
					}
					var want []string
					for _, x := range commands[slices.Index(commands, w.snapshot)+1 : slices.Index(commands, w.last)+1] {
						want = append(want, "entry-"+x)
					}
					for range 2 {
						n.Start()
						expectCommands(t, c, want...)
						n.Stop()
						want = append(want, "after")
					}
				})
			})
		}
	}
}

// The log was shortened for a snapshot that is now damaged. The older snapshot is all that is left.
func TestRecoverLogBeyondItsSnapshot(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.option(logStoreOption, storeBolt).Start()
		n := c.Leader()
		n.Host.UntilThrough(n.Write("a"))
		at := n.Snapshot("state")
		last := n.Write("b", "c", "d")
		n.Stop()
		b, err := openLog(storeBolt, &n.Config)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(b.DeleteRange(1, uint64(at)+1), b.Close()); err != nil {
			t.Fatal(err)
		}
		if rep := recoverAll(t, n)[0]; rep.Last != at || rep.UnusableEntries != uint64(last-at) {
			t.Errorf("the report is %+v; the snapshot is at %d, the last entry at %d", rep, at, last)
		}
		n.Start()
		expectCommands(t, c)
	})
}

// A crash during the install of a snapshot has left a log of another history beside it.
func TestRecoverLogThatASnapshotReplaced(t *testing.T) {
	recoverReplacedLog(t, []uint64{2, 2, 2})
	recoverReplacedLog(t, nil) // it ends before the snapshot
}

func recoverReplacedLog(t *testing.T, terms []uint64) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.Nodes[0]
		survivorLog{3, terms}.give(t, n, storeJournal)
		snaps, err := snapstore.Open(storage.OS, n.Config.Dir, n.Config.Logger)
		if err != nil {
			t.Fatal(err)
		}
		sink, err := snaps.Create(raft.SnapshotVersionMax, 3, 3, configurationOf([]engine.Member{{ID: n.ID}}), 1, &raft.InmemTransport{})
		if err != nil || sink.Close() != nil {
			t.Fatal("no snapshot:", err)
		}
		if rep := recoverAll(t, n)[0]; rep.Last != 3 || rep.Term != 3 {
			t.Errorf("the report is %+v", rep)
		}
		n.Start()
		expectCommands(t, c)
	})
}

// A block of the journal is lost, and with it the place where a new leader replaced entries. The
// entries before that block are still a log.
func TestRecoverJournalWithUnplacedDamage(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.Nodes[0]
		want := survivorLog{3, []uint64{2, 2, 2}}.give(t, n, storeJournal)
		b, err := openLog(storeJournal, &n.Config)
		if err != nil {
			t.Fatal(err)
		}
		entry := func(index, term uint64, data string) error {
			return b.StoreLog(&raft.Log{Index: index, Term: term, Data: []byte(data)})
		}
		err = errors.Join(entry(5, 2, "<from"), entry(6, 2, "x"), b.DeleteRange(5, 6), entry(5, 3, "x"), entry(6, 3, "to>"), entry(7, 3, "x"), entry(8, 3, "x"), b.Close())
		if err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(n.Config.Dir, journallog.Dir, "*", "*"))
		for _, path := range files {
			data, _ := os.ReadFile(path)
			if from, to := bytes.Index(data, []byte("<from")), bytes.Index(data, []byte("to>")); from >= 0 {
				clear(data[from:to])
				if err := os.WriteFile(path, data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		ended, copied := n.ctx(0), n.Config
		copied.Dir = t.TempDir()
		if err := os.CopyFS(copied.Dir, os.DirFS(n.Config.Dir)); err != nil {
			t.Fatal(err)
		}
		if _, err := Recover(ended, copied, c.First); !errors.Is(err, ended.Err()) || !strings.Contains(err.Error(), "write the readable part") {
			t.Errorf("an interrupted recovery: %v", err)
		}
		if rep := recoverAll(t, n)[0]; rep.Last != 4 || !rep.EndUnknown {
			t.Errorf("the report is %+v", rep)
		}
		n.Start()
		expectCommands(t, c, want...)
	})
}

// A survivor without anything readable takes part, and gets the log of the other.
func TestRecoverWithAnEmptySurvivor(t *testing.T) {
	bubble(t, 2, func(t *testing.T, c *cluster) {
		want := survivorLog{2, []uint64{2, 2}}.give(t, c.Nodes[1], storeJournal)
		if rep := recoverAll(t, c.Nodes...)[0]; rep.Last != 0 {
			t.Errorf("the report is %+v", rep)
		}
		c.Start()
		expectCommands(t, c, want...)
	})
}

func TestRecoverRefusals(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		c.Leader()
		n := c.Nodes[0]
		expect := func(what string, members ...engine.Member) {
			t.Helper()
			if _, err := n.recover(members...); err == nil || !strings.Contains(err.Error(), what) {
				t.Errorf("%v, want it to say %q", err, what)
			}
		}
		expect("in use by", engine.Member{ID: n.ID})
		c.Close()
		expect("does not contain this node", engine.Member{ID: "other"})
		expect("no voter", engine.Member{ID: n.ID, Suffrage: engine.Learner})
		expect("named twice", engine.Member{ID: n.ID}, engine.Member{ID: n.ID})
		n.Config.Dir = t.TempDir()
		expect("nothing to recover", engine.Member{ID: n.ID})
		n.Config.Dir = ""
		expect("nothing on disk", engine.Member{ID: n.ID})
	})
}

// Each run fails at a later change of the disk. A recovery that reports success must have happened.
func TestRecoverReportsAFailedDisk(t *testing.T) {
	for at, more := 1, true; more && !t.Failed(); at++ {
		withMemoryDisks(t, 1, func(t *testing.T, w *witness) {
			n := w.Nodes[0]
			want := survivorLog{3, []uint64{2}}.give(t, n, storeJournal)
			w.harm(n, at, syscall.EIO)
			_, err := n.recover(engine.Member{ID: n.ID})
			more = w.disks[n].hit()
			if w.halt(n); err != nil {
				recoverAll(t, n)
			}
			n.Start()
			expectCommands(t, w.cluster, want...)
		})
	}
}

func TestRecoverAfterTheLastEra(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.Nodes[0]
		survivorLog{1 << 60, []uint64{2}}.give(t, n, storeJournal)
		if _, err := n.recover(c.First...); err == nil || !strings.Contains(err.Error(), "no term is left") {
			t.Errorf("got %v", err)
		}
	})
}
