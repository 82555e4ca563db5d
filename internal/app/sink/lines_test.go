package sink

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

// appendTo opens a file with this text as a shell does for >>.
func appendTo(t *testing.T, text string) *os.File {
	f, err := os.OpenFile(filepath.Join(t.TempDir(), "events"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	if _, err := f.WriteString(text); err != nil {
		t.Fatal(err)
	}
	return f
}

type failsSync struct{ *os.File }

func (failsSync) Sync() error { return syscall.EIO }

func TestUnsyncedLinesAreNotAcknowledged(t *testing.T) {
	f, b := failsSync{appendTo(t, "")}, newBacklog()
	if err := b.drain(t.Context(), func(batch *consuming.Batch) error { return WriteLines(f, batch) }); !errors.Is(err, syscall.EIO) || len(b.events) != 3 {
		t.Errorf("left %d: %v", len(b.events), err)
	}
}

func TestEventsBeginOnANewLine(t *testing.T) {
	for before, want := range map[string]string{"": "", "{}\n": "{}\n", "{}\n{": "{}\n{\n"} {
		f := appendTo(t, before)
		if err := newBacklog().drain(t.Context(), func(batch *consuming.Batch) error { return WriteLines(f, batch) }); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(f.Name()); err != nil || !strings.HasPrefix(string(got), want+`{"id":"a"`) {
			t.Errorf("after %q: %q, %v", before, got, err)
		}
	}
}
