package diarchy

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
)

func TestRetriesAreThoseOfTheClient(t *testing.T) {
	// The client port and the client library have these errors, and no node.
	outside := []string{
		clientpb.CodeNotFound, clientpb.CodeUnauthenticated, clientpb.CodeCrossOrigin, clientpb.CodeMediaType, clientpb.CodeMethodNotAllowed, clientpb.CodeClosed,
	}
	codes := []string{"of_a_later_release"}
	for _, row := range clientpb.Table {
		if !slices.Contains(outside, row.Code) {
			codes = append(codes, row.Code)
		}
	}
	for _, code := range codes {
		if retry := clientpb.RowOf(code).Retry; isFinal(engine.Code(code)) != (retry == clientpb.Return) {
			t.Errorf("isFinal(%q) = %v, but the client %v", code, isFinal(engine.Code(code)), retry)
		}
	}
}

func TestHowLongAShortageIsWaitedFor(t *testing.T) {
	for _, first := range []error{engine.ErrNoRoom, engine.ErrMaybe} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			tries := 0
			inDoubt, err := (&Node{retrying: t.Context()}).persist(ctx, true, func() error {
				if tries++; tries == 1 {
					return first
				}
				return engine.ErrNoRoom
			})
			if !errors.Is(err, engine.ErrNoRoom) || tries < 3 || (ctx.Err() != nil) != inDoubt {
				t.Errorf("after %v and %d tries: %v", first, tries, err)
			}
		})
	}
}
