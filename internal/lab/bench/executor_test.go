package bench

import (
	"bytes"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// The steps with an executor must do all the work of the steps before them, or their rows would prove nothing.
func TestExecutorExecutesBeforeItAnswers(t *testing.T) {
	for _, work := range []HostWork{UseOwnGoroutine, ReturnReceipts} {
		all := newCalls()
		h, c := newHost(all, work), all.take()
		data := Commands(CommandBytes)(1, 2)
		h.Resolve([]engine.Outcome{{Ref: c.batch[0].Ref, Position: 7}})
		h.Announce([]engine.Entry{{Position: 7, Data: c.stamp(data)}}, 7)
		if err := <-c.done; err != nil || !bytes.Equal(h.machine[limit.Key(data)], data) {
			t.Errorf("work %d: error %v, state %v", work, err, h.machine)
		}
		if work == ReturnReceipts && (c.receipt.Token.Number != 7 || !bytes.Equal(h.executor.tail[7].Data, data)) {
			t.Errorf("receipt %+v, tail %+v", c.receipt, h.executor.tail[7])
		}
		if h.stop(); h.digest == 0 {
			t.Errorf("work %d: the command was not hashed", work)
		}
	}
}
