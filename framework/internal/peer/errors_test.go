package peer

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"google.golang.org/protobuf/proto"
)

// A machine's error may contain anything. It must not end the stream that also carries the requests
// of other groups.
func TestErrorThatIsNotUTF8(t *testing.T) {
	if _, err := proto.Marshal(ErrorToWire(engine.ErrInvalid.Because("no account \xff"))); err != nil {
		t.Error(err)
	}
}
