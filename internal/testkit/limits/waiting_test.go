package limits

import (
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

var waitingCases = map[string]limitCase{
	"requests that wait for events or for later answers": {why: "it needs a budget that one connection can use up", bubble: func(r *row) {
		const places = 1500
		n := startNodeWith(r, newKV, places*r.n)
		r.Cleanup(func() { time.Sleep(time.Second) }) // until the streams have ended
		followers := 0
		for ; followers < 1000; followers++ {
			if _, err := n.begin("GET", "/v1/groups/kv/events?topic=quiet", nil); err != nil {
				r.refused("a follower", err)
				break
			}
		}
		r.within("followers on one connection", followers, places/2-5, places/2+5)
		r.works("a command on that connection", errorOf(n.http("POST", "/v1/groups/kv/propose", kv.Put("k", nil, 0))))
	}},
	"the longest timeout of a session": {agent: func(r *row, a *agent) {
		r.edge("the timeout", func(n int) error {
			return errorOf(a.http("PUT", fmt.Sprintf("/v1/groups/kv/sessions/%032x?ttl=%s", n, time.Duration(n)), nil))
		}, 10)
	}},
	"calls in one `AwaitCalls`": {agent: func(r *row, a *agent) {
		r.edge("the numbers", func(n int) error {
			m := &pb.AwaitCallsRequest{Group: "kv", Session: []byte("0123456789abcdef"), TimeoutMs: 1}
			for i := range n {
				m.Numbers = append(m.Numbers, uint64(i+1))
			}
			return fromGRPC(errorOf(a.grpc().AwaitCalls(r.Context(), m)))
		}, 100)
	}},
}
