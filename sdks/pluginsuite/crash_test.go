//go:build unix

package pluginsuite

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

func TestSaysWhatHasThrown_python(t *testing.T) {
	inPython.saysWhatHasThrown(t, "KeyError: 'no such seat'")
}
func TestSaysWhatHasThrown_typescript(t *testing.T) {
	inTypeScript.saysWhatHasThrown(t, "TypeError: no such seat")
}

func (l language) saysWhatHasThrown(t *testing.T, text string) {
	t.Parallel()
	f := factory(t, l.packed(t, filepath.Join(l.ledger, "../brittle")))
	for words, want := range map[string]fsm.Crash{
		"fine exception fine": {Source: fsm.InCommand, Cause: fsm.ByException, Command: 2},
		"memory":              {Source: fsm.InCommand, Cause: fsm.ByMemory, Command: 1},
		"disk":                {Source: fsm.InCommand, Cause: fsm.ByDisk, Command: 1},
		"argument":            {Source: fsm.InCommand, Cause: fsm.ByException, Command: 1},
		"import":              {Source: fsm.InCommand, Cause: fsm.ByImport, Command: 1},
		"timer fine":          {Source: fsm.InTimer, Cause: fsm.ByException, Command: 2},
		"":                    {Source: fsm.InNotice, Cause: fsm.ByException},
	} {
		b := fsm.Batch{Time: 1_700_000_000_000_000_000}
		for i, word := range strings.Fields(words) {
			b.Entries = append(b.Entries, fsm.Entry{Index: uint64(i + 1), Time: b.Time, Data: []byte(word)})
		}
		if words == "" {
			b.Notices = []fsm.Notice{{Kind: fsm.AllCallersEnded}}
		}
		m, _ := open(t, f)
		err := m.Apply(t.Context(), b, make([]fsm.Result, max(1, len(b.Entries))))
		got, ok := errors.AsType[*fsm.Crash](err)
		if !ok || !errors.Is(err, fsm.ErrLost) || got.Source != want.Source || got.Cause != want.Cause || got.Command != want.Command {
			t.Errorf("%q: %v: %#v", words, err, got)
		} else if want.Cause == fsm.ByException && (got.Text != text || !strings.Contains(got.Detail, l.source+":")) {
			t.Errorf("%q: the sender gets %q, and the operator %q", words, got.Text, got.Detail)
		}
		check(t, m.Close())
	}
}
