package diarchy

import (
	"errors"
	"slices"
	"testing"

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
	t.Parallel()
	for first, want := range map[*engine.Error]error{engine.ErrNoRoom: engine.ErrNoRoom, engine.ErrMaybe: nil} {
		t.Run(string(first.Code), func(t *testing.T) {
			t.Parallel()
			tries := 0
			_, err := (&Node{retrying: t.Context()}).persist(t.Context(), true, func() error {
				switch tries++; tries {
				case 1:
					return first
				case 11: // the pauses before it are longer than shortageWithin
					return nil
				}
				return engine.ErrNoRoom
			})
			if !errors.Is(err, want) || tries < 3 {
				t.Errorf("after %d tries: %v", tries, err)
			}
		})
	}
}
