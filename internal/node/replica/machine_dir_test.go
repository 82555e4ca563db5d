package replica

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// diskSum is a machine that adds up numbers, after multiplying each by the machine's
// field "factor". It keeps its state in a file below fsm.Dir. No other machine may use
// this directory at the same time.
type diskSum struct {
	fsm.Base
	*diskSums
	factor uint64
	dir    string
	kept   diskSumState
}

// diskSums is shared by all machines of a test.
type diskSums struct {
	restored atomic.Int64
	dieOnce  atomic.Uint64 // the first machine that gets this command dies
	slow     atomic.Bool   // the next Close of a version 1 machine blocks
	closing  chan struct{} // the test closes this channel, so that the blocked Close returns
}

type diskSumState struct {
	Sum  uint64
	Host []byte
}

func (m *diskSum) state() string { return filepath.Join(m.dir, "state") }
func (m *diskSum) lock() string  { return filepath.Join(m.dir, "lock") }

func (m *diskSum) Open(ctx context.Context) (fsm.Opened, error) {
	o := fsm.Opened{Name: "disksum", Version: fmt.Sprint(m.factor), Capabilities: fsm.Capabilities{Durable: true}}
	m.dir = fsm.Dir(ctx)
	f, err := os.OpenFile(m.lock(), os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		m.dir = ""
		return o, err
	}
	_ = f.Close()
	b, err := os.ReadFile(m.state())
	if errors.Is(err, fs.ErrNotExist) {
		return o, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &m.kept)
	}
	o.Host = m.kept.Host
	return o, err
}

func (m *diskSum) keep(host []byte) error {
	m.kept.Host = slices.Clone(host)
	b, err := json.Marshal(m.kept)
	if err == nil {
		err = os.WriteFile(m.state(), b, 0o600)
	}
	return err
}

func (m *diskSum) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		if m.dieOnce.CompareAndSwap(e.Index, 0) {
			return errors.New("told to die")
		}
		m.kept.Sum += m.factor * binary.LittleEndian.Uint64(e.Data)
		results[i].Value = num(m.kept.Sum)
	}
	return m.keep(b.Host)
}

func (m *diskSum) Query(context.Context, fsm.Query) ([]byte, error) { return num(m.kept.Sum), nil }

func (m *diskSum) Snapshot(context.Context) (fsm.Snapshot, error) {
	return sumSnapshot{m.kept.Sum, nil}, nil
}

func (m *diskSum) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m.restored.Add(1)
	m.kept.Sum = binary.LittleEndian.Uint64(b)
	return m.keep(info.Host)
}

func (m *diskSum) Close() error {
	if m.dir == "" {
		return nil
	}
	if m.factor == 1 && m.slow.CompareAndSwap(true, false) {
		<-m.closing
	}
	return os.Remove(m.lock())
}

// onDiskVersions returns a replica whose machine keeps its state on disk. A second
// version of the machine adds every number three times.
func onDiskVersions(t *testing.T) (*rig, *diskSums) {
	all := &diskSums{closing: make(chan struct{})}
	version := func(factor uint64) fsm.Factory {
		return func(context.Context) (fsm.Machine, error) { return &diskSum{diskSums: all, factor: factor}, nil }
	}
	return newRig(t, func(r *rig) {
		r.cfg.Machine = version(1)
		r.cfg.Machines = func(name string) (fsm.Factory, error) {
			if name != "sum@3" {
				return nil, fmt.Errorf("there is no machine %s here", name)
			}
			return version(3), nil
		}
	}), all
}

// expectMachineDirs waits until exactly these machine directories exist. The arguments are
// the beginnings of their names.
func (r *rig) expectMachineDirs(want ...string) {
	r.t.Helper()
	r.until(fmt.Sprintf("directories %q", want), func() bool {
		var got []string
		for _, beginning := range []string{instance.MachinePrefix, instance.TrialPrefix} {
			found, err := filepath.Glob(filepath.Join(r.cfg.Dir, beginning+"*"))
			if err != nil {
				r.t.Fatal(err)
			}
			for _, f := range found {
				name := filepath.Base(f)
				got = append(got, name[:strings.LastIndexByte(name, '-')+1])
			}
		}
		return slices.Equal(got, want)
	})
}

func TestUpgradeOfADurableMachine(t *testing.T) {
	r, all := onDiskVersions(t)
	r.mustAdd(1, service.Session{})
	if err := r.try("sum@3", 0); err != nil {
		t.Fatal(err)
	}
	r.expectMachineDirs("machine-0-")
	r.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
	if err := r.upgradeTo("sum@3"); err != nil {
		t.Fatal(err)
	}
	if got := value(r.mustAdd(1, service.Session{})); got != 4 {
		t.Errorf("%d after the upgrade", got)
	}
	r.close() // the newest snapshot is older than the upgrade, so the upgrade is replayed
	r.open()
	if got := r.sum(); got != 4 {
		t.Errorf("%d after a restart from before the upgrade", got)
	}
	r.engine.FailSnapshots(nil)
	if _, err := r.g.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.expectMachineDirs(instance.PrefixOf(statefile.ActiveMachine{Since: r.g.Status().Machine.UpgradedAt}))
	r.mustAdd(1, service.Session{})
	r.close()
	before := all.restored.Load()
	r.open()
	if got := r.sum(); got != 7 || all.restored.Load() != before {
		t.Errorf("%d after a restart, restored %d times; expected the state from the machine's disk", got, all.restored.Load()-before)
	}
}

func TestFailedUpgradeLeavesNoDirectory(t *testing.T) {
	r, _ := onDiskVersions(t)
	r.mustAdd(1, service.Session{})
	if err := os.Mkdir(filepath.Join(r.cfg.Dir, instance.TrialPrefix+"killed"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := r.upgradeTo("sum@4"); !errors.Is(err, engine.ErrNotUpgraded) {
		t.Errorf("upgrade to an unknown version: %v", err)
	}
	if got := value(r.mustAdd(1, service.Session{})); got != 2 {
		t.Errorf("the old version returned %d", got)
	}
	r.close()
	r.open()
	r.expectMachineDirs("machine-0-")
}

// The new version dies before its first snapshot, while the old version is still closing.
// Each version must have a directory of its own.
func TestRestartWhileTheOldMachineIsStillClosing(t *testing.T) {
	r, all := onDiskVersions(t)
	r.mustAdd(1, service.Session{})
	r.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
	all.slow.Store(true)
	all.dieOnce.Store(3)
	if err := r.upgradeTo("sum@3"); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(1, service.Session{})
	if got := value(r.mustAdd(1, service.Session{})); got != 7 {
		t.Errorf("%d", got)
	}
	close(all.closing)
	r.expectMachineDirs(instance.PrefixOf(statefile.ActiveMachine{Since: r.g.Status().Machine.UpgradedAt}))
}

// A group without a directory must not clear the working directory. A path with special
// characters must not be used as a glob pattern.
func TestCleanupIsLimitedToTheReplicasDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir(instance.TrialPrefix+"of somebody else", 0o700); err != nil {
		t.Fatal(err)
	}
	newRig(t, func(r *rig) { r.cfg.Dir = "" })
	if _, err := os.Stat(instance.TrialPrefix + "of somebody else"); err != nil {
		t.Error(err)
	}
	own := filepath.Join(t.TempDir(), "[a]", instance.TrialPrefix+"killed")
	if err := os.MkdirAll(own, 0o700); err != nil {
		t.Fatal(err)
	}
	newRig(t, func(r *rig) { r.cfg.Dir = filepath.Dir(own) })
	if _, err := os.Stat(own); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a directory that a crash left is still there: %v", err)
	}
}

// A replica whose machine was down during an upgrade still has the old version, and gets a state of the new one.
func TestTakeStateFromAfterAnUpgrade(t *testing.T) {
	leader, _ := onDiskVersions(t)
	behind, _ := onDiskVersions(t)
	leader.mustAdd(1, service.Session{})
	if err := leader.upgradeTo("sum@3"); err != nil {
		t.Fatal(err)
	}
	for range 20 { // so that its log reaches the state's position
		behind.mustAdd(0, service.Session{})
	}
	ctx, cancel := waitContext()
	defer cancel()
	if err := behind.g.TakeState(ctx, func(ctx context.Context, w io.Writer) error { _, err := leader.g.GiveState(ctx, w); return err }); err != nil {
		t.Fatal(err)
	}
	if got := value(behind.mustAdd(1, service.Session{})); got != 4 {
		t.Errorf("the sum is %d", got)
	}
}
