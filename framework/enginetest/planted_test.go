package enginetest

import (
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/storage"
)

// A plant is a fault in the VSR engine, and what the suite must say about it. A forgotten vote
// cannot be planted from outside an engine: examples/engine-etcdraft has that test.
type plant struct {
	config func(*engine.Config)
	wrap   func(engine.Engine) engine.Engine
	// undeclared removes Driver.SupportsFS.
	undeclared bool
	// results has the cases to run, each with PASS, FAIL or SKIP.
	results map[string]string
	says    []string
}

var plants = map[string]plant{
	"never syncs": {
		config:  withSync(func(*syncedFile) {}),
		results: map[string]string{"EngineSyncs": "FAIL", "EnginePowerCutOfOne": "FAIL", "EnginePowerCutOfAllAtASync": "FAIL", "EngineReopens": "PASS"},
		says:    []string{"an engine that never syncs"},
	},
	"acknowledges, then syncs": {
		config:  withSync(func(f *syncedFile) { f.late.Go(func() { _ = f.File.Sync() }) }),
		results: map[string]string{"EngineSyncsBeforeItAcknowledges": "FAIL", "EngineSyncs": "PASS"},
		says:    []string{"has committed an entry that neither", "an engine that acknowledges, then syncs"},
	},
	"commits without a majority": {
		config:  func(c *engine.Config) { c.Host = optimist{c.Host} },
		results: map[string]string{"EngineCommitsWithAMajority": "FAIL", "EngineEntries": "PASS"},
		says:    []string{"the engine commits without a majority"},
	},
	"ignores Config.FS": {
		config:  func(c *engine.Config) { c.FS = nil },
		results: map[string]string{"EngineSyncs": "FAIL"},
		says:    []string{"is on the real disk"},
	},
	"does not declare SupportsFS": {
		undeclared: true,
		results:    map[string]string{"EngineSyncs": "SKIP", "EngineReopens": "PASS"},
		says:       []string{"WARNING: TestPlanted_extended: DURABILITY IS UNTESTED"},
	},
	"has fixed members": {
		wrap:    func(e engine.Engine) engine.Engine { return fixed{e} },
		results: map[string]string{"EngineChanged": "FAIL", "EngineStatus": "PASS"},
		says:    []string{"add-learner"},
	},
	"trusts only the founders after a restart": {
		config:  distrustAfterRestart(),
		results: map[string]string{"EngineProgressAfterReplacement": "FAIL", "EngineProgressInChange": "PASS"},
		says:    []string{"node-4] must commit while the others are"},
	},
	"panics": {
		wrap:    func(e engine.Engine) engine.Engine { return panicking{e} },
		results: map[string]string{"EngineTransferUnderLoad": "FAIL", "EngineCloseInFlight": "FAIL", "EngineStatus": "PASS"},
		says:    []string{"ended in a panic: planted"},
	},
	"leaves a goroutine behind": {
		config:  func(*engine.Config) { go leftBehind() },
		results: map[string]string{"EngineStatus": "FAIL", "Elect": "FAIL"},
		says:    []string{"blocked goroutines remain", "leftBehind"},
	},
}

// TestPlanted_extended runs cases on faulty engines. Each run has its own process, because it fails.
func TestPlanted_extended(t *testing.T) {
	if name := os.Getenv("ENGINETEST_PLANT"); name != "" {
		Run(t, plants[name].start())
		return
	}
	if race.Enabled {
		t.Skip("make test-extended runs this test without the race detector, to save time")
	}
	for name, p := range plants {
		t.Run(name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPlanted_extended$", "-test.v", "-test.timeout=5m")
			cmd.Env = append(os.Environ(), "ENGINETEST_PLANT="+name)
			out, _ := cmd.CombinedOutput() // the output has the results
			want := p.says
			for c, result := range p.results {
				want = append(want, "--- "+result+": TestPlanted_extended/"+c+" ")
			}
			for _, text := range want {
				if !strings.Contains(string(out), text) {
					t.Errorf("the output lacks %q", text)
				}
			}
			if strings.Contains(string(out), "\npanic: ") {
				t.Error("the process has crashed")
			}
			if t.Failed() {
				t.Logf("%s", out)
			}
		})
	}
}

func (p plant) start() Start {
	s := onVSR
	s.Driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		if p.config != nil {
			p.config(&c)
		}
		e, err := onVSR.Driver.New(ctx, c)
		if err == nil && p.wrap != nil {
			e = p.wrap(e)
		}
		return e, err
	}
	if p.undeclared {
		s.Driver.SupportsFS = nil
	}
	s.Skip = func(name string) string {
		if p.results[name] == "" {
			return "not chosen"
		}
		return ""
	}
	return s
}

// withSync replaces the method Sync of an engine's files.
func withSync(instead func(*syncedFile)) func(*engine.Config) {
	return func(c *engine.Config) {
		fsys, _ := c.Storage()
		c.FS = syncedFS{fsys, instead}
	}
}

type syncedFS struct {
	storage.FS
	instead func(*syncedFile)
}

func (s syncedFS) OpenFile(name string, flag int) (storage.File, error) {
	f, err := s.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return &syncedFile{File: f, instead: s.instead}, nil
}

type syncedFile struct {
	storage.File
	instead func(*syncedFile)
	late    sync.WaitGroup // syncs in the background
}

func (f *syncedFile) Sync() error  { f.instead(f); return nil }
func (f *syncedFile) Close() error { f.late.Wait(); return f.File.Close() }

// optimist reports a proposal as committed when its leader gives up waiting for a majority.
type optimist struct{ engine.Host }

func (h optimist) Resolve(outcomes []engine.Outcome) {
	for _, o := range outcomes {
		if o.Err != nil && engine.HappenedOf(o.Err) == engine.Maybe {
			o.Position, o.Err = 1, nil
		}
		h.Host.Resolve([]engine.Outcome{o})
	}
}

type fixed struct{ engine.Engine }

func (fixed) Change(context.Context, engine.Change, uint64) error { return engine.ErrUnsupported }

func distrustAfterRestart() func(*engine.Config) {
	var started sync.Map
	return func(c *engine.Config) {
		if _, again := started.LoadOrStore(c.Dir, true); again {
			c.Streams = &foundersOnly{c.Streams, engine.Membership{Members: c.Bootstrap}}
		}
	}
}

// foundersOnly dials none but a group's first members.
type foundersOnly struct {
	engine.Streams
	founders engine.Membership
}

func (s *foundersOnly) Dial(ctx context.Context, to engine.NodeID, plane engine.Plane, group engine.GroupIdentity) (net.Conn, error) {
	if _, ok := s.founders.Find(to); !ok {
		return nil, engine.ErrNoSuchNode
	}
	return s.Streams.Dial(ctx, to, plane, group)
}

type panicking struct{ engine.Engine }

func (panicking) Transfer(context.Context, engine.NodeID) error { panic("planted") }

func leftBehind() { <-make(chan struct{}) }

func TestOnlyRaftsOldStoresAreNotCut(t *testing.T) {
	for _, c := range []struct {
		key, value, want string
	}{{"packed", "true", ""}, {"log_store", "journal", ""}, {"log_store", "wal", untested}, {"log_store", "boltdb", untested}, {"stock", "true", untested}} {
		if got := skipReason(Start{Driver: onRaft.Driver, Options: map[string]string{c.key: c.value}}, "EngineSyncs"); got != c.want {
			t.Errorf("%s = %s: skipped because %q, want %q", c.key, c.value, got, c.want)
		}
	}
}

// TestPowerCutAtEverySync_long also lets a part of the unsynced changes survive. Raft keeps so little of
// its log that the replica which was down needs a snapshot.
func TestPowerCutAtEverySync_long(t *testing.T) {
	if race.Enabled {
		t.Skip("make test-long runs this test without the race detector, to save time")
	}
	raft := Start{Driver: onRaft.Driver, Options: map[string]string{"trailing_logs": "1"}}
	for name, s := range map[string]Start{"raft": raft, "vsr": onVSR} {
		for who, a := range map[string]atSyncs{"one": {}, "all": {all: true}} {
			s.run(t, name+" "+who, func(t *testing.T) {
				a.sweep(t, s, 1, false)
				a.sweep(t, s, 1, true)
			})
		}
	}
}
