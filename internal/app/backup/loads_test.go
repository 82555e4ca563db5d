package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// TestABackupCountsOnceItIsLoaded has a new leader for each night, who knows only what the store says.
func TestABackupCountsOnceItIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newCluster("orders"), Dir(t.TempDir())
		hung := make(chan struct{})
		defer close(hung)
		for i, night := range []struct {
			trial, kept string
			lastSuccess int // a day of the month
			isReported  bool
		}{
			{"loads", "1:loaded", 1, false},
			{"has no room", "1:loaded 2:untried", 2, false},
			{"loads", "2:untried 3:loaded", 3, false},
			{"fails", "2:untried 3:loaded 4:unloadable", 3, true},
			{"has no room", "2:untried 3:loaded 4:unloadable 5:unloadable", 3, true},
			{"hangs", "2:untried 3:loaded 4:unloadable 5:unloadable 6:unloadable", 3, true},
			{"loads", "3:loaded 4:unloadable 5:unloadable 6:unloadable 7:loaded", 7, false},
			{"hangs", "7:loaded 8:untried", 8, false},
		} {
			var mu sync.Mutex
			var reported []service.UnloadableBackup
			s := &Schedule{Cluster: c, store: dir, Keep: Keep{Last: 2}, Metrics: &Metrics{}, Logger: slog.New(slog.DiscardHandler)}
			s.Leads = func() bool { return true }
			s.Times, _ = ParseSchedule("0 3 * * *")
			s.Report = func(groups []service.UnloadableBackup) {
				mu.Lock()
				defer mu.Unlock()
				reported = groups
			}
			s.Save.Try = func(_ context.Context, _ engine.UUID, archive io.ReaderAt, size int64) (string, error) {
				var want bytes.Buffer
				_, _ = c.Backup(t.Context(), "orders", &want)
				if got, err := io.ReadAll(io.NewSectionReader(archive, 0, size)); err != nil || !bytes.Equal(got, want.Bytes()) {
					t.Errorf("the trial gets %q, %v", got, err)
				}
				switch night.trial {
				case "hangs":
					<-hung
				case "fails":
					return "a secret row", nil
				case "has no room":
					return "", errors.New("no room")
				}
				return "", nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
			var running sync.WaitGroup
			running.Go(func() { s.Run(ctx) })
			time.Sleep(23 * time.Hour)
			mu.Lock()
			if isReported := len(reported) == 1 && reported[0].Group == "orders"; isReported != night.isReported {
				t.Errorf("night %d: the report is %v", i+1, reported)
			}
			mu.Unlock()
			running.Wait()
			cancel()

			files, err := dir.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var kept []string
			for _, f := range files {
				kept = append(kept, fmt.Sprint(f.Taken.Day(), ":", f.Load))
				if mark, err := os.ReadFile(dir.Location(f.markName())); err != nil || bytes.Contains(mark, []byte("secret")) {
					t.Errorf("the mark of %s: %s, %v", f.Name, mark, err)
				}
			}
			if got := strings.Join(kept, " "); got != night.kept || s.Metrics.last.Taken.Day() != night.lastSuccess || reported != nil {
				t.Errorf("night %d: the store has %s, the last success is of %s, and a former leader reports %v",
					i+1, got, s.Metrics.last.Taken, reported)
			}
			if all, _ := os.ReadDir(string(dir)); len(all) != 2*len(files) {
				t.Errorf("night %d: %d files for %d backups", i+1, len(all), len(files))
			}
		}
	})
}

func TestMarksInS3(t *testing.T) {
	s, err := OpenStore("s3://backups/prod", s3Server(t))
	if err != nil {
		t.Fatal(err)
	}
	fails := func(context.Context, engine.UUID, io.ReaderAt, int64) (string, error) { return "a bad row", nil }
	if _, _, err := SaveTo(t.Context(), newCluster("orders"), s, SaveOptions{Try: fails}); err != nil {
		t.Fatal(err)
	}
	files, err := s.List(t.Context())
	if got := unloadableIn(t.Context(), s, files, nil); err != nil || len(files) != 1 || len(got) != 1 || got[0].Group != "orders" {
		t.Errorf("the store has %v, in which %v have failed: %v", files, got, err)
	}
}

func TestAgeDeletesNoBackupWhileAGroupHasFailed(t *testing.T) {
	now := time.Now()
	files := []File{
		{Taken: now.Add(-50 * time.Hour), Complete: true, Load: Loaded},
		{Taken: now.Add(-40 * time.Hour), Complete: true, Load: Loaded},
		{Taken: now.Add(-30 * time.Hour), Load: Loaded},
		{Taken: now.Add(-20 * time.Hour), Complete: true, Load: Unloadable},
		{Taken: now, Complete: true}, // made by hand
	}
	if gone := (Keep{For: time.Hour}).expired(files, now); gone != nil {
		t.Errorf("expired: %v", gone)
	}
}

func TestAllGroupsCountAsFailedIfTheMarkIsDamaged(t *testing.T) {
	dir, f := Dir(t.TempDir()), File{Name: "a", Load: Unloadable}
	if err := os.WriteFile(dir.Location(f.markName()), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	groups, _ := newCluster("orders", "stock").Groups(t.Context())
	if got := unloadableIn(t.Context(), dir, []File{f}, groups); len(got) != 2 {
		t.Errorf("got %v", got)
	}
}

func TestAGroupThatHasFailedIsRestoredOnlyByName(t *testing.T) {
	old, c := newCluster("a", "b"), newCluster()
	var file bytes.Buffer
	mustSave(t, old, &file, SaveOptions{Try: func(_ context.Context, id engine.UUID, _ io.ReaderAt, _ int64) (string, error) {
		return map[engine.UUID]string{old.groups["b"].ID: "a bad row"}[id], nil
	}})
	for _, step := range []struct {
		only []string
		want string
	}{{nil, "system restored, a restored, b failed"}, {[]string{"b"}, "b restored"}, {nil, "system restored, a kept, b kept"}} {
		out, err := Restore(t.Context(), c, bytes.NewReader(file.Bytes()), RestoreOptions{Only: step.only, TempDir: t.TempDir()})
		if results(out) != step.want || err != nil {
			t.Errorf("got %s, %v; want %s", results(out), err, step.want)
		}
	}
}
