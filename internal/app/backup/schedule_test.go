package backup

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// scheduled starts the schedule of one node.
func scheduled(t *testing.T, c Cluster, dir Dir, keep Keep, leads *atomic.Bool) (stop func()) {
	t.Helper()
	times, err := ParseSchedule("0 3 * * *")
	if err != nil {
		t.Fatal(err)
	}
	s := &Schedule{Cluster: c, Leads: leads.Load, Open: func() (Store, error) { return dir, nil }, Times: times, Keep: keep, Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { s.Run(ctx); close(done) }()
	return func() { cancel(); <-done }
}

func names(t *testing.T, dir Dir) string {
	t.Helper()
	files, err := dir.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, f := range files {
		out = append(out, strings.Replace(strings.TrimPrefix(f.Name, "diarchy-"), "-01000000", "", 1))
	}
	return strings.Join(out, " ")
}

// TestSchedule: a backup is taken at 3 o'clock by the node that leads at that time. If no
// node leads, the next leader takes the missed backup. Time in this test begins on
// 2000-01-01 at midnight.
func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		var first, second atomic.Bool
		first.Store(true)
		defer scheduled(t, c, dir, Keep{Last: 2}, &first)()
		defer scheduled(t, c, dir, Keep{Last: 2}, &second)()
		expect := func(when time.Duration, want string) {
			t.Helper()
			time.Sleep(when)
			synctest.Wait()
			if got := names(t, dir); got != want {
				t.Errorf("%s: got %s, want %s", time.Now().UTC(), got, want)
			}
		}
		expect(2*time.Hour, "")
		expect(2*time.Hour, "20000101T030000Z.backup")
		first.Store(false)
		expect(24*time.Hour, "20000101T030000Z.backup")
		second.Store(true) // it is 4 o'clock, and the node notices within 5 seconds that it leads
		expect(time.Hour, "20000101T030000Z.backup 20000102T040005Z.backup")
		expect(24*time.Hour, "20000102T040005Z.backup 20000103T030000Z.backup")
	})
}

func TestAClusterThatMayBeACopyDeletesNoBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		s := &Schedule{Cluster: c, store: dir, Keep: Keep{Last: 1}, Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler)}
		s.Leads, s.Continuous = func() bool { return true }, func() engine.UUID { return engine.UUID{1} }
		s.Times, _ = ParseSchedule("0 3 * * *")
		for i, forked := range []bool{true, true, true, false} {
			c.groups["orders"].check = &service.ArchiveCheck{Forked: forked}
			time.Sleep(time.Hour)
			if _, err := s.runOnce(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got, want := strings.Fields(names(t, dir)), []int{1, 2, 3, 1}[i]; len(got) != want {
				t.Fatalf("after backup %d: %v, want %d of them", i+1, got, want)
			}
		}
	})
}

// TestBackupFromTheFuture: a node with a wrong clock has taken a backup. The next backups
// are taken as usual, and none of them is deleted because of that backup.
func TestBackupFromTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		future := "diarchy-20300101T000000Z-01000000.backup"
		if err := os.WriteFile(dir.Location(future), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var leads atomic.Bool
		leads.Store(true)
		defer scheduled(t, c, dir, Keep{Last: 1}, &leads)()
		time.Sleep(28 * time.Hour)
		synctest.Wait()
		if got := names(t, dir); got != "20000102T030000Z.backup 20300101T000000Z.backup" {
			t.Errorf("got %s", got)
		}
	})
}

// TestScheduleRetries: while a group has no leader, backups are incomplete and repeated.
func TestScheduleRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		setErr := func(err error) {
			c.mu.Lock()
			c.groups["orders"].err = err
			c.mu.Unlock()
		}
		setErr(engine.ErrNoQuorum)
		var leads atomic.Bool
		leads.Store(true)
		defer scheduled(t, c, dir, Keep{}, &leads)()
		time.Sleep(3*time.Hour + 4*time.Minute) // the attempts are at 3:00, 3:01 and 3:03
		synctest.Wait()
		if got := names(t, dir); got != "20000101T030300Z.incomplete" {
			t.Errorf("got %s", got)
		}
		setErr(nil)
		time.Sleep(4 * time.Minute) // the next attempt is at 3:07
		synctest.Wait()
		if got := names(t, dir); got != "20000101T030700Z.backup" {
			t.Errorf("got %s", got)
		}
	})
}

func TestBackupFollowsALongRestoreAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		c.add("stock", "").RestoreFirst = true
		c.add("users", "").RestoreFirst = true
		var leads atomic.Bool
		leads.Store(true)
		defer scheduled(t, c, dir, Keep{}, &leads)()
		expect := func(change func(), want string) {
			t.Helper()
			c.mu.Lock()
			change()
			c.mu.Unlock()
			if time.Sleep(time.Minute); names(t, dir) != want {
				t.Errorf("got %s, want %s", names(t, dir), want)
			}
		}
		time.Sleep(4*time.Hour + 10*time.Minute + time.Second) // the backoff lasts from 4:03 to 5:03
		expect(func() { c.groups["stock"].number = 1 }, "20000101T040300Z.incomplete")
		expect(func() { delete(c.groups, "users") }, "20000101T041105Z.backup")
	})
}

func TestScheduleReportsItsFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		times, err := ParseSchedule("0 3 * * *")
		if err != nil {
			t.Fatal(err)
		}
		dir := Dir(t.TempDir() + "/unmounted")
		var leads atomic.Bool
		var failures atomic.Int64
		s := &Schedule{
			Cluster: newCluster("orders"), Leads: leads.Load, Open: func() (Store, error) { return dir, nil }, Times: times,
			Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler), ReportFailures: func(n int) { failures.Store(int64(n)) },
		}
		defer notify.Go(t.Context(), s.Run)()
		expect := func(when string, leader bool, want int64) {
			t.Helper()
			leads.Store(leader)
			if time.Sleep(2 * time.Minute); failures.Load() != want {
				t.Errorf("%s: %d failures, expected %d", when, failures.Load(), want)
			}
		}
		expect("without the directory", true, 2)
		expect("as a follower", false, 0)
		expect("as the leader again", true, 2)
		if err := os.Mkdir(string(dir), 0o700); err != nil {
			t.Fatal(err)
		}
		expect("with the directory", true, 0)
	})
}

// TestEmptyClusterIsNotSaved: a new cluster has the configuration of a lost cluster. The new
// cluster's first backup must wait for data, and must not replace the backups of the lost cluster.
func TestEmptyClusterIsNotSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster(), Dir(t.TempDir())
		lost := "diarchy-19991231T030000Z-99999999.backup"
		if err := os.WriteFile(dir.Location(lost), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c.add("orders", "")
		var leads atomic.Bool
		leads.Store(true)
		defer scheduled(t, c, dir, Keep{Last: 1}, &leads)()
		time.Sleep(4 * time.Hour)
		synctest.Wait()
		if got := names(t, dir); got != lost[8:] {
			t.Errorf("got %s", got)
		}
		c.mu.Lock()
		c.groups["orders"].number = 1
		c.mu.Unlock()
		time.Sleep(24 * time.Hour)
		synctest.Wait()
		if got := names(t, dir); got != lost[8:]+" 20000102T030000Z.backup" {
			t.Errorf("got %s", got)
		}
	})
}

// TestRetentionAfterTheLastGroup: the only group is destroyed after two nights, and five more pass.
func TestRetentionAfterTheLastGroup(t *testing.T) {
	const twoNights, twoDays = "01 02", 47 * time.Hour
	for name, c := range map[string]struct {
		keep   Keep
		change func(*cluster)
		days   string
	}{
		"keep_for":           {Keep{For: twoDays}, nil, "06 07"},
		"keep too":           {Keep{Last: 1, For: twoDays}, nil, "02 06 07"},
		"only keep":          {Keep{Last: 2}, nil, twoNights},
		"an older release":   {Keep{For: twoDays}, func(c *cluster) { c.groups["system"].Level-- }, twoNights},
		"a group in memory":  {Keep{For: twoDays}, func(c *cluster) { c.add("cache", "").Durability = "memory" }, twoNights},
		"a pending restore":  {Keep{For: twoDays}, func(c *cluster) { c.add("orders", "").RestoreFirst = true }, twoNights},
		"a cluster replaced": {Keep{For: twoDays}, func(c *cluster) { c.groups["system"].ID[0]++ }, twoNights},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl, dir := newCluster("orders"), Dir(t.TempDir())
				cl.groups["system"].Level = level.EmptyBackups
				var leads atomic.Bool
				leads.Store(true)
				defer scheduled(t, cl, dir, c.keep, &leads)()
				time.Sleep(28 * time.Hour)
				cl.mu.Lock()
				delete(cl.groups, "orders")
				if c.change != nil {
					c.change(cl)
				}
				cl.mu.Unlock()
				time.Sleep(5 * 24 * time.Hour)
				synctest.Wait()
				if got := strings.NewReplacer("200001", "", "T030000Z.backup", "").Replace(names(t, dir)); got != c.days {
					t.Errorf("the backups are of the days %s, expected %s", got, c.days)
				}
			})
		})
	}
}

func TestSpanOfRetention(t *testing.T) {
	const day = 24 * time.Hour
	daily, _ := ParseSchedule("0 3 * * *")
	for keep, want := range map[Keep]time.Duration{
		{}: 0, {For: time.Hour}: day, {Last: 7}: 7 * day, {Last: 7, For: 30 * day}: 30 * day, {Last: 3000}: 3000 * day,
	} {
		if got := keep.Span(daily, time.Unix(0, 0).UTC()); got != want {
			t.Errorf("%+v: %s, expected %s", keep, got, want)
		}
	}
}

// TestSilentLeader: a leader that never answers must not stop the backup for ever.
func TestSilentLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster("a", "b", "c")
		c.hung = "b"
		_, sum, err := SaveTo(t.Context(), c, Dir(t.TempDir()), SaveOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if missing := sum.Missing(); missing == nil || missing.Error() != "group b: its leader sent nothing for 15m0s" {
			t.Errorf("missing: %v", missing)
		}
	})
}

// TestKeepIncomplete: for several days, every backup lacks one group. The last incomplete backup of
// each day is kept, because it has the other groups. Keep.Last limits how many of these backups are
// kept.
func TestKeepIncomplete(t *testing.T) {
	var files []File
	for _, text := range []string{"01T03", "02T03", "03T03", "03T04", "04T03", "04T04"} {
		taken, err := time.Parse("2006-01-02T15", "2026-01-"+text)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, File{Name: text, Taken: taken, Complete: text == "01T03"})
	}
	for last, want := range map[int]string{0: "04T03 03T03", 2: "04T03 03T03 02T03", 1: "04T03 03T04 03T03 02T03"} {
		var gone []string
		for _, f := range (Keep{Last: last}).expired(files, files[5].Taken) {
			gone = append(gone, f.Name)
		}
		if got := strings.Join(gone, " "); got != want {
			t.Errorf("keep %d: deleted %s, want %s", last, got, want)
		}
	}
}

// TestOpenFileOfSeveralClusters: the newest backup in a directory may be of another cluster, and
// must not replace this cluster's data.
func TestOpenFileOfSeveralClusters(t *testing.T) {
	dir := Dir(t.TempDir())
	put := func(name string) {
		if err := os.WriteFile(dir.Location(name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put("diarchy-20260101T000000Z-0a0a0a0a.backup")
	put("diarchy-20260102T000000Z-0b0b0b0b.incomplete")
	f, _, err := OpenFile(t.Context(), string(dir), S3Options{}, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
	put("diarchy-20260103T000000Z-0b0b0b0b.backup")
	if _, at, err := OpenFile(t.Context(), string(dir), S3Options{}, ""); err == nil || !strings.Contains(err.Error(), "several clusters") {
		t.Errorf("opened %s, %v", at, err)
	}
	f, at, err := OpenFile(t.Context(), string(dir), S3Options{}, "0a0a0a0a")
	if err != nil || f.Close() != nil || !strings.HasSuffix(at, "0a0a0a0a.backup") {
		t.Errorf("of the first cluster: opened %s, %v", at, err)
	}
	if _, at, err := OpenFile(t.Context(), string(dir), S3Options{}, "0c0c0c0c"); err == nil {
		t.Errorf("of another cluster: opened %s", at)
	}
}

// TestKeep checks which backups Prune deletes. Prune must keep the newest backups, the
// young backups and the last complete backup. It must not delete other files, or backups of
// other clusters.
func TestKeep(t *testing.T) {
	now := time.Date(2026, 1, 10, 0, 0, 0, 0, time.UTC)
	all := []string{
		"diarchy-20260101T000000Z-0a0a0a0a.backup", "diarchy-20260102T000000Z-0a0a0a0a.incomplete", "diarchy-20260103T000000Z-0a0a0a0a.backup",
		"diarchy-20260104T000000Z-0a0a0a0a.backup", "diarchy-20260105T000000Z-0a0a0a0a.incomplete",
	}
	others := []string{
		"diarchy-20260101T000000Z-0a0a0a0a.backup.old", "diarchy-20260101T000000Z-0b0b0b0b.backup", "diarchy-2026.backup",
		"diarchy-20260101T000000Z-0a0a0a0a.tar", "notes",
	}
	const day = 24 * time.Hour
	for _, row := range []struct {
		keep Keep
		want []int // indexes in the list "all" of the backups that must be kept
	}{
		{Keep{}, []int{0, 2, 3, 4}},
		{Keep{Last: 2}, []int{2, 3, 4}},
		{Keep{Last: 1}, []int{3, 4}},
		{Keep{For: day}, []int{3, 4}},
		{Keep{For: 8 * day}, []int{2, 3, 4}},
		{Keep{Last: 1, For: 8 * day}, []int{2, 3, 4}},
		{Keep{Last: 3, For: day}, []int{0, 2, 3, 4}},
	} {
		dir := Dir(t.TempDir())
		for _, n := range slices.Concat(all, others) {
			if err := os.WriteFile(dir.Location(n), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := Prune(t.Context(), dir, "0a0a0a0a", row.keep, now); err != nil {
			t.Fatal(err)
		}
		want := slices.Clone(others)
		for _, i := range row.want {
			want = append(want, all[i])
		}
		var got []string
		left, _ := os.ReadDir(string(dir))
		for _, e := range left {
			got = append(got, filepath.Base(e.Name()))
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("%+v: left %v, want %v", row.keep, got, want)
		}
	}
}
