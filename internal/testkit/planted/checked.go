package planted

import (
	"context"
	"io"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// These name a machine without state that takes part in checks of the states. The file of the second never passes. They are
// not among Names.
const (
	SoundFile   = "sound-file"
	DamagedFile = "damaged-file"
)

type checked struct {
	fsm.Base
	damaged bool
}

// Open implements fsm.Machine.
func (m checked) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "checked", Version: "1", Capabilities: fsm.Capabilities{CanonicalSnapshots: true}, CheckFile: m.checkFile}, nil
}

func (m checked) checkFile(context.Context) ([]string, error) {
	if m.damaged {
		return []string{"planted"}, nil
	}
	return nil, nil
}

// Apply implements fsm.Machine.
func (checked) Apply(context.Context, fsm.Batch, []fsm.Result) error { return nil }

type emptySnapshot struct{ strings.Reader }

func (*emptySnapshot) Release() {}

// Snapshot implements fsm.Machine.
func (checked) Snapshot(context.Context) (fsm.Snapshot, error) { return new(emptySnapshot), nil }

// Restore implements fsm.Machine.
func (checked) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}
