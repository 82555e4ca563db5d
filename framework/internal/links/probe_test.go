package links

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
)

func TestProbesFindTheRateAndSpareNarrowLinks(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		roundTrip, stall time.Duration // the first probe stalls
		rate             int
		slow             bool
		sentMax          int
	}{
		"wide":           {roundTrip: ms, rate: 100e6, sentMax: 1400e3},
		"a lost packet":  {roundTrip: ms, rate: 100e6, stall: 600 * ms, sentMax: 1400e3},
		"far":            {roundTrip: 300 * ms, rate: 100e6, sentMax: 250e3},
		"20 Mbit/s":      {roundTrip: ms, rate: 2500e3, slow: true, sentMax: 3300e3},
		"256 kbit/s":     {roundTrip: ms, rate: 32e3, slow: true, sentMax: 50e3},
		"beyond timeout": {roundTrip: ms, rate: 1e3, slow: true, sentMax: probeBytesMin},
	} {
		synctest.Test(t, func(t *testing.T) {
			sent := 0
			l, err := measureLink(t.Context(), func(ctx context.Context, bytes int) error {
				takes := c.roundTrip + time.Duration(bytes)*time.Second/time.Duration(c.rate)
				if sent == 0 && bytes > 0 {
					takes += c.stall
				}
				sent += bytes
				notify.Sleep(ctx, takes)
				return ctx.Err()
			})
			if err != nil || l.IsSlow() != c.slow || l.RoundTrip != c.roundTrip || sent > c.sentMax {
				t.Errorf("%s: %+v after %d bytes, slow: %t, %v", name, l, sent, l.IsSlow(), err)
			}
		})
	}
}

func TestFailedProbeProvesNothing(t *testing.T) {
	for name, send := range map[string]sender{
		"an unknown method": func(context.Context, int) error { return errors.ErrUnsupported },
		"a node that is cut off": func(ctx context.Context, _ int) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"a connection that breaks": func(_ context.Context, bytes int) error {
			if bytes == 0 {
				return nil
			}
			time.Sleep(time.Second)
			return errors.New("reset")
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			if l, err := measureLink(t.Context(), send); err == nil {
				t.Errorf("%s: measured as %+v", name, l)
			}
		})
	}
}
