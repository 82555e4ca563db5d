package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// database counts its commands. Its rows are {"VERSION": COUNT}. The version "memory" is no database.
type database struct {
	fsm.Base
	*databases
	version string
	count   int
}

// databases is shared by all machines of a test.
type databases struct {
	mu       sync.Mutex
	restored []string      // "VERSION FORM"
	stall    chan struct{} // if not nil, the next snapshot sends on it when its writing begins, and then receives from it
}

func (m *database) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "database", Version: m.version, Capabilities: fsm.Capabilities{SQL: m.version != "memory"}}, nil
}

func (m *database) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i := range b.Entries {
		m.count++
		results[i].Value = num(uint64(m.count))
	}
	return nil
}

type textSnapshot struct {
	text  string
	stall chan struct{}
}

func (textSnapshot) Release() {}

func (s textSnapshot) WriteTo(w io.Writer) (int64, error) {
	if s.stall != nil {
		s.stall <- struct{}{}
		<-s.stall
	}
	return strings.NewReader(s.text).WriteTo(w)
}

func (m *database) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := textSnapshot{fmt.Sprintf(`{%q: %d }`, m.version, m.count), m.stall}
	if m.stall = nil; fsm.WantsPages(ctx) && m.version != "memory" {
		s.text = fmt.Sprint("pages ", m.count)
	}
	return s, nil
}

func (m *database) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if m.version == "failing" {
		return errors.New("migration 2: no such column: price")
	}
	var form string
	if _, _ = fmt.Sscan(string(b), &form, &m.count); form != "pages" {
		form = "rows"
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.restored = append(m.restored, m.version+" "+form)
	return err
}

func onDatabase(t *testing.T, first string) (*rig, *databases) {
	all := &databases{}
	version := func(name string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) { return &database{databases: all, version: name}, nil }, nil
	}
	r := newRig(t, func(r *rig) {
		r.cfg.Machines = version
		r.cfg.Machine, _ = version(first)
	})
	r.mustAdd(1, service.Session{})
	return r, all
}

func TestOnlyTwoDatabasesPassPages(t *testing.T) {
	for _, c := range []struct {
		from, to string
		restored []string // in a dry run, and then in the upgrade
	}{
		{"1", "2", []string{"1 pages", "2 pages", "2 pages"}},
		{"memory", "2", []string{"memory rows", "2 rows", "2 rows"}},
		{"1", "memory", []string{"1 pages", "1 rows", "memory rows", "memory rows"}},
	} {
		t.Run(c.from+" to "+c.to, func(t *testing.T) {
			r, all := onDatabase(t, c.from)
			_, rep, err := Trial{Machine: c.to, CompareFields: true, UpgradeOptions: service.UpgradeOptions{DryRun: true}}.Run(t.Context(), r.g)
			if isSQL := c.to != "memory"; err != nil || rep.Migrated != isSQL || rep.FieldsCompared == isSQL || rep.Commands != 1 {
				t.Errorf("the dry run: %+v, %v", rep, err)
			}
			if err := r.upgradeTo(c.to); err != nil {
				t.Fatal(err)
			}
			if got := value(r.mustAdd(1, service.Session{})); got != 2 || !slices.Equal(all.restored, c.restored) {
				t.Errorf("the count is %d, after the restores %q", got, all.restored)
			}
			kept, err := os.Open(r.g.KeptState(t.Context()))
			if err != nil {
				t.Fatal(err)
			}
			defer kept.Close()
			if _, got, _, err := statefile.ReadState(kept, 100); err != nil || !strings.HasPrefix(string(got), "{") {
				t.Errorf("the kept state is %q, %v", got, err)
			}
		})
	}
}

func TestAFailingMigrationChangesNothing(t *testing.T) {
	r, _ := onDatabase(t, "1")
	if err := r.try("failing", 0); err == nil || !strings.Contains(err.Error(), "no such column: price") {
		t.Errorf("the trial: %v", err)
	}
	if err := r.upgradeTo("failing"); err == nil {
		t.Error("the upgrade has succeeded")
	}
	if got := value(r.mustAdd(1, service.Session{})); got != 2 || r.g.Status().Machine.Version != "1" {
		t.Errorf("the count is %d, on %+v", got, r.g.Status().Machine)
	}
}

func TestTheUpgradeOfADatabaseDoesNotWaitForItsSnapshot(t *testing.T) {
	r, all := onDatabase(t, "1")
	stall, written := make(chan struct{}), make(chan error)
	all.mu.Lock()
	all.stall = stall
	all.mu.Unlock()
	go func() {
		_, err := r.g.Snapshot(t.Context())
		written <- err
	}()
	<-stall
	if err := r.upgradeTo("2"); err != nil {
		t.Error(err)
	} else if got := value(r.mustAdd(1, service.Session{})); got != 2 {
		t.Errorf("the count is %d", got)
	}
	close(stall)
	if err := <-written; err != nil {
		t.Errorf("the snapshot: %v", err)
	}
}

func TestABackupIsLoadedIntoAMachineWithoutAGroup(t *testing.T) {
	r, all := onDatabase(t, "1")
	var backup bytes.Buffer
	if _, err := r.g.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	whole := backup.Bytes()
	for _, c := range []struct {
		archive             []byte
		version, name, want string
	}{
		{whole, "1", "database", "<nil>"},
		{whole, "1", "other", `the program is "other"`},
		{whole, "failing", "database", "no such column"},
		{whole[:bytes.Index(whole, []byte("DIARCHYP"))+20], "1", "database", "damaged"},
		{whole[:bytes.LastIndex(whole, []byte("SHA256SUMS"))], "1", "database", "cut short"},
		{nil, "1", "database", "not a backup"},
	} {
		m := &database{databases: all, version: c.version}
		info, err := LoadBackup(t.Context(), bytes.NewReader(c.archive), m, c.name)
		if !strings.Contains(fmt.Sprint(err), c.want) || err == nil && (m.count != 1 || info.Number != 1) {
			t.Errorf("want %q: %v, with the count %d", c.want, err, m.count)
		}
	}
}
