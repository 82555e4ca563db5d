package port

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/server"
)

const oldToken, newToken = "the-first-token-of-this-test", "another-token-that-replaces-it"

func TestOnlyTokensThatTheFileHasAreValid(t *testing.T) {
	const reader = "the-token-that-may-only-read"
	dir, got := t.TempDir(), [3]string{}
	files := config.Client{TokenFile: write(t, dir+"/admin", oldToken), ReadonlyTokenFile: write(t, dir+"/reader", reader)}
	var problem string
	k := &tokens{log: slog.New(slog.DiscardHandler), note: func(text string) { problem = text }, set: func(admin, reader, suspended string) error {
		got = [3]string{admin, reader, suspended}
		return server.CheckTokens(admin, reader)
	}}
	if err := k.reload(files); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		file, text string
		looks      int
		want       [3]string // administrator's, read-only, suspended
	}{
		{"admin", "", 1, [3]string{oldToken, reader}},
		{"admin", "", 1, [3]string{nobody, reader, oldToken}},
		{"admin", oldToken + "\n" + newToken[:3], 2, [3]string{oldToken, reader}},
		{"admin", "# " + oldToken, 2, [3]string{nobody, reader, oldToken}},
		{"admin", oldToken[:20], 2, [3]string{nobody, reader, oldToken}},
		{"admin", newToken[:3], 2, [3]string{nobody, reader, oldToken}},
		{"admin", "no longer valid\n" + newToken, 2, [3]string{nobody, reader, oldToken}},
		{"admin", newToken[:20], 1, [3]string{nobody, reader, oldToken}},
		{"admin", newToken, 2, [3]string{newToken, reader}},
		{"reader", newToken, 2, [3]string{newToken, "", reader}},
		{"reader", reader, 2, [3]string{newToken, reader}},
		{"reader", "", rewriteReadings, [3]string{newToken, "", reader}},
		{"reader", "", 2, [3]string{newToken}},
		{"reader", reader, 2, [3]string{newToken, reader}},
	} {
		write(t, dir+"/"+step.file, step.text)
		for range step.looks {
			k.look()
		}
		if got != step.want {
			t.Fatalf("after %d readings of %q in %s: %q, expected %q", step.looks, step.text, step.file, got, step.want)
		}
	}
	if problem != "" {
		t.Errorf("with two good files, status would say %q", problem)
	}
	if err := errors.Join(os.Remove(files.ReadonlyTokenFile), os.Mkdir(files.ReadonlyTokenFile, 0o700)); err != nil {
		t.Fatal(err)
	}
	write(t, files.TokenFile, oldToken)
	k.look()
	k.look()
	if got != [3]string{oldToken, reader} || problem == "" {
		t.Errorf("with a file that cannot be read: %q, and the problem %q", got, problem)
	}
}

func TestDeletingAFileRevokesItsTokens(t *testing.T) {
	path, got, problem := t.TempDir()+"/admin", [3]string{}, ""
	k := &tokens{log: slog.New(slog.DiscardHandler), note: func(text string) { problem = text }, set: func(admin, reader, suspended string) error {
		got = [3]string{admin, reader, suspended}
		return nil
	}}
	if err := errors.Join(k.reload(config.Client{TokenFile: write(t, path, oldToken)}), os.Remove(path)); err != nil {
		t.Fatal(err)
	}
	expectAfter := func(looks int, want [3]string) {
		t.Helper()
		for range looks {
			k.look()
		}
		if got != want {
			t.Fatalf("after %d more readings: %q, expected %q", looks, got, want)
		}
	}
	expectAfter(1, [3]string{oldToken}) // it may be between two steps of a replacement
	expectAfter(1, [3]string{nobody, "", oldToken})
	expectAfter(rewriteReadings, [3]string{nobody})
	if !strings.Contains(problem, "is missing") {
		t.Errorf("status would say %q", problem)
	}
	write(t, path, oldToken)
	expectAfter(2, [3]string{oldToken})
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
