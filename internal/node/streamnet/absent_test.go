package streamnet

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestUnreachableNodeIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		a := newAbsences(&Config{
			Logger: slog.New(slog.NewTextHandler(&b, nil)), NameOf: func(engine.NodeID) (string, bool) { return "", false },
		})
		unreachable := errors.New("connection refused")
		expect := func(when string, want ...string) {
			t.Helper()
			got := strings.Split(strings.TrimSpace(b.String()), "\n")
			if b.Len() == 0 {
				got = nil
			}
			b.Reset()
			if len(got) != len(want) {
				t.Fatalf("%s: %q", when, got)
			}
			for i := range want {
				if !strings.Contains(got[i], want[i]) {
					t.Errorf("%s: %q lacks %q", when, got[i], want[i])
				}
			}
		}
		a.dialed("id2", "n2", nil)
		a.dialed("id2", "", unreachable)
		time.Sleep(absentAfter / 2)
		a.dialed("id2", "", unreachable)
		a.dialed("id2", "n2", nil)
		expect("a short interruption")

		for range 100 { // many groups dial, each many times
			a.dialed("id2", "", unreachable)
			a.dialed("id2", "", context.Canceled)
			time.Sleep(absentAfter / 10)
		}
		expect("away", `level=WARN msg="a node cannot be reached; its replicas fall behind" peer=n2 id=id2`)
		a.dialed("id2", "", context.Canceled)
		expect("a caller that gave up")
		a.dialed("id2", "", &engine.RefusedError{To: "id2", Code: engine.RefusedListener})
		a.dialed("id2", "n2", nil)
		expect("back", `level=INFO msg="a node can be reached again" peer=n2 id=id2 after=10s`)
	})
}
