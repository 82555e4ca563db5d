package client

import (
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

func TestConsumerOutlastsOnlyWhatCanPass(t *testing.T) {
	for verdict, errs := range map[consuming.Verdict][]*Error{
		consuming.Outage: {ErrNoQuorum, ErrOutcomeUnknown, {Code: pb.CodeMachineHalted}, misconfigured("proxy", ErrNotANode, "answers 404")},
		consuming.Final:  {ErrClosed, ErrNoSuchGroup, ErrUnsupported, misconfigured("node", ErrSpeaksTLS, "speaks TLS")},
	} {
		for _, err := range errs {
			if got := (remoteConsumer{}).Judge(err); got != verdict {
				t.Errorf("%v: got %d, want %d", err, got, verdict)
			}
		}
	}
}
