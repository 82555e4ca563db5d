package agent

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const oldToken, newToken = "the-first-token-of-this-test", "another-token-that-replaces-it"

func TestReplacedTokenNeedsNoSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := write(t, t.TempDir()+"/token", oldToken)
		_, send := alone(t, fmt.Sprintf("client { token_file = %q }", file))
		ask := func(token string) int {
			return statusOn(t, send("GET /v1/groups HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+token+"\r\n\r\n"))
		}
		write(t, file, newToken)
		eventually.True(t, "the new token works", func() bool { return ask(newToken) == http.StatusOK })
		if status := ask(oldToken); status != http.StatusUnauthorized {
			t.Errorf("the old token gets %d", status)
		}
	})
}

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
