package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestBackupOfNewerVersionIsRefused(t *testing.T) {
	archive := archiveOf(t, 10)
	r := newRig(t, func(r *rig) { r.shared.version = "0.9" })
	_, _, err := r.g.StageRestore(t.Context(), bytes.NewReader(archive))
	if !errors.Is(err, engine.ErrUnsupported) || !strings.Contains(err.Error(), `to version "1"`) || !strings.Contains(err.Error(), "--any-version") {
		t.Fatal(err)
	}
	hash, _, err := r.g.StageAnyVersion(t.Context(), bytes.NewReader(archive))
	if err == nil {
		err = r.restore(t.Context(), hash)
	}
	if err != nil || r.sum() != 10 {
		t.Fatalf("with any version: %v, the sum is %d", err, r.sum())
	}
}
