package framework

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestAttemptThatIsCutShortIsNotTheReason(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for what, c := range map[string]struct {
		ctx               context.Context
		before, now, want error
	}{
		"in time":           {t.Context(), engine.ErrChangeInProgress, engine.ErrNoQuorum, engine.ErrNoQuorum},
		"cut short":         {ended, engine.ErrChangeInProgress, engine.ErrNoQuorum, engine.ErrChangeInProgress},
		"the first attempt": {ended, nil, engine.ErrNoQuorum, engine.ErrNoQuorum},
		"perhaps happened":  {ended, engine.ErrChangeInProgress, engine.ErrMaybe, engine.ErrMaybe},
	} {
		if got := waitedFor(c.ctx, c.before, c.now); !errors.Is(got, c.want) {
			t.Errorf("%s: %v", what, got)
		}
	}
}
