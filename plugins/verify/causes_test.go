package verify

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestASlowSearchFindsTheCauseAndAHangingOneEnds(t *testing.T) {
	for takes, want := range map[time.Duration][]cause{experimentTimeout / 2: {locale}, time.Hour: nil} {
		synctest.Test(t, func(t *testing.T) {
			v := &verifier{processes: &processes{aspects: []aspect{{cause: theClock}, {cause: locale}}}}
			needsLocale := check{run: func(ctx context.Context, v *verifier, _ [][]byte) (string, error) {
				select {
				case <-ctx.Done():
					return "", ctx.Err()
				case <-time.After(takes):
				}
				if v.processes.only.aspect == 1 {
					return "", errors.New("the answers differ")
				}
				return "", nil
			}}
			if got := v.causesOf(t.Context(), needsLocale, nil, nil, nil); !slices.Equal(got, want) {
				t.Errorf("with experiments of %s: %v, expected %v", takes, got, want)
			}
		})
	}
}
