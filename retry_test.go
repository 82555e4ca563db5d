package diarchy

import (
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
