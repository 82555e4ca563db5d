package port

import (
	"log/slog"
	"os"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
)

const oldToken, newToken = "the-first-token-of-this-test", "another-token-that-replaces-it"

func TestUnfinishedTokenFilesChangeNothing(t *testing.T) {
	dir, valid := t.TempDir(), ""
	files := config.Client{TokenFile: write(t, dir+"/admin", oldToken), ReadonlyTokenFile: write(t, dir+"/reader", "reader")}
	k := &tokens{log: slog.New(slog.DiscardHandler), set: func(admin, reader string) error { valid = admin + " " + reader; return nil }}
	if err := k.reload(files); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(files.ReadonlyTokenFile); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		text  string
		looks int
		want  string
	}{
		{"", 3, oldToken}, {"# a comment", 3, oldToken}, {newToken[:3], 3, oldToken}, {oldToken[:20], 3, oldToken},
		{newToken[:20], 1, oldToken}, {newToken, 2, newToken},
	} {
		write(t, files.TokenFile, step.text)
		for range step.looks {
			k.look()
		}
		if valid != step.want+" reader" {
			t.Fatalf("after %d readings of %q the tokens are %q", step.looks, step.text, valid)
		}
	}
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
