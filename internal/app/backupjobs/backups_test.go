package backupjobs

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/prometheus/client_golang/prometheus"
)

// TestUnfinishedUploadIsRemoved: a node was killed during an upload to S3. When it starts again, it
// deletes the unfinished backup from its disk.
func TestUnfinishedUploadIsRemoved(t *testing.T) {
	n := &assembly.Node{
		Config: config.New(), Engines: map[string]engine.Driver{"raft": raftengine.Driver()}, Parts: []assembly.Part{&Jobs{}},
		Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
	}
	c := n.Config
	c.Name, c.DataDir, c.Gossip.Bind, c.Peer.Bind = "n1", filepath.Join(t.TempDir(), "n1"), "127.0.0.1:0", "127.0.0.1:0"
	if err := os.MkdirAll(filepath.Join(c.DataDir, "upload"), 0o700); err != nil {
		t.Fatal(err)
	}
	left := write(t, filepath.Join(c.DataDir, "upload", "diarchy-1.partial"), "a backup")
	if err := n.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(left); err == nil {
		t.Error("the backup is still there")
	}
}

// TestMissingKeysForBackups: the file with the keys for S3 is missing. The node starts with a
// warning, and its backups find the file as soon as it exists.
func TestMissingKeysForBackups(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "keys")
	c := &config.Config{Backup: config.Backup{Schedule: "@daily", To: "s3://b", S3: config.S3{CredentialsFile: keys}}}
	_, err := Check(c)
	if w := config.Warning(""); !errors.As(err, &w) || !strings.Contains(err.Error(), keys) {
		t.Errorf("expected a warning about %s: %v", keys, err)
	}
	s, err := scheduleOf(c.Backup, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Open(); err == nil {
		t.Error("the store was opened without keys")
	}
	write(t, keys, "[default]\naws_access_key_id = one\naws_secret_access_key = two\n")
	if _, err := s.Open(); err != nil {
		t.Error(err)
	}
}

// TestBackupDiskDoesNotAnswer: when the server of a network drive fails, calls to the drive
// hang for ever. The node must still be able to start, to reload its configuration and to
// stop.
func TestBackupDiskDoesNotAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := make(chan struct{})
		defer close(answer)
		if isDirectory("/mnt/backups", func(string) (os.FileInfo, error) { <-answer; return nil, os.ErrNotExist }) {
			t.Error("a directory that does not answer is usable")
		}
		b := &Jobs{log: slog.New(slog.DiscardHandler)}
		cancelled := false
		b.schedule = job{func() { cancelled = true }, make(chan struct{})}
		b.stop(&b.schedule) // synctest reports a deadlock if this hangs
		if b.stop(&b.schedule); !cancelled {
			t.Error("the schedule was not cancelled")
		}
	})
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
