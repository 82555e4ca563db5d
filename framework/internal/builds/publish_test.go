package builds

import (
	"errors"
	"io"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// Before the catalogue is asked, nothing refers to a build. So no failure may say that something may have happened.
func TestRejectedBuildDidNotHappen(t *testing.T) {
	for cause, want := range map[error]error{
		engine.ErrNoRoom:    engine.ErrNoRoom,
		errNoDeploy:         engine.ErrDenied,
		engine.ErrMaybe:     engine.ErrInvalid,
		io.ErrUnexpectedEOF: engine.ErrInvalid,
	} {
		if err := rejectedBy("n1", cause); !errors.Is(err, want) || engine.HappenedOf(err) != engine.No {
			t.Errorf("after %v: got %v, want %v", cause, err, want)
		}
	}
}

func TestNodeWithoutSignersTakesAndStartsNoBuild(t *testing.T) {
	rg, ref := &Registry{}, programs.Ref{Group: "orders", Machine: service.DeployedPrefix + "orders@1"}
	_, started := rg.start(t.Context(), ref)
	for what, err := range map[string]error{
		"start":   started,
		"confirm": rg.AcceptOffer(t.Context(), &peerpb.ProgramRequest{Group: ref.Group, Machine: ref.Machine, Confirm: true}, "n2"),
		"store":   rg.storeFetched(t.Context(), ref.Group, programs.Bundle{}),
		"replay":  rg.CheckAllowed(t.Context(), ref),
	} {
		if !errors.Is(err, engine.ErrDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := rg.CheckAllowed(t.Context(), programs.Ref{Group: "kv", Machine: "builtin:kv"}); err != nil {
		t.Errorf("a built-in state machine: %v", err)
	}
}
