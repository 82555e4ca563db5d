package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestReadsVersion(t *testing.T) {
	for _, c := range []struct {
		machine, wrote string
		want           bool
	}{
		{"1", "1", true}, {"", "", true}, {"blue", "blue", true},
		{"2", "1", true}, {"10", "9", true}, {"v1.10.0", "1.9.3", true}, {"1.0.0", "1.0.0-rc1", true}, {"blue", "", true},
		{"1", "2", false}, {"9", "10", false}, {"1.9.3", "v1.10.0", false}, {"", "1", false},
		{"green", "blue", false}, {"2", "blue", false}, {"blue", "1", false}, {"1.0.0+b", "1.0.0+a", false},
	} {
		if got := readsVersion(c.machine, c.wrote); got != c.want {
			t.Errorf("version %q reads %q: %v", c.machine, c.wrote, got)
		}
	}
}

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
