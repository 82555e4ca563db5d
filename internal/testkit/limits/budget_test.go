package limits

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const theBudget = "the budget of memory"

// budget returns an agent's budget, by the table.
func budget(r *row) int { return memoryLimit / readTable(r.T)[theBudget].n }

// The cases measure a part by how much of it one token gets: a third for its calls to one group, and three
// quarters in all.
var budgetCases = map[string]limitCase{
	theBudget: {agent: func(r *row, a *agent) {
		r.refused("a body", holdRequests(r, a, budget(r)/readTable(r.T)["bytes of requests"].n))
	}},
	"open requests": {agent: func(r *row, a *agent) {
		const perConn = 1000
		share := budget(r) / r.n * 3 / 4
		conns := 5*share/perConn + 1
		most, through := share*11/10, make([]*port, conns)
		for i := range through {
			through[i] = a.apart()
			r.works("a read, which connects", errorOf(through[i].http("GET", keys+"/small", nil)))
		}
		before, err := a.begin("HEAD", keys+"/small", nil)
		r.works("the index", err)
		var served, refused atomic.Int64
		done := make(chan struct{})
		go func() {
			defer close(done)
			atOnce(conns*perConn, conns*perConn, func(i int) {
				if _, err := through[i%conns].http("GET", keys+"/small?wait=10m&index="+before.Header.Get("Diarchy-Index"), nil); err == nil {
					served.Add(1)
				} else if refused.Add(1); !strings.Contains(err.Error(), "INTERNAL_ERROR") && !r.Failed() { // unless the stream was reset
					r.refused("a blocking query", err)
				}
			})
		}()
		r.Cleanup(func() { <-done })
		eventually.True(r, "the refusal of those past the limit", func() bool { return int(refused.Load()) >= conns*perConn-most })
		r.works("a write on another connection", a.put("small", nil))
		<-done
		r.within("open requests", int(served.Load()), share*9/10, most)
	}},
	"bytes of requests": {agent: func(r *row, a *agent) {
		atOnce(200, 200, func(int) {
			if err := patiently(func() error { return a.apart().put("k", zeros[:megabyte]) }); err != nil {
				r.Errorf("one of many writes: %v", err)
			}
		})
		r.refused("a body", holdRequests(r, a, budget(r)/r.n))
	}},
	"bytes of answers": {agent: func(r *row, a *agent) {
		r.works("put", a.put("long", zeros[:megabyte]))
		atOnce(4, 4, func(int) {
			if err := patiently(func() error { return a.streamed(reads("kv", 200, kv.GetQuery("long"))) }); err != nil {
				r.Errorf("many long answers on a stream: %v", err)
			}
		})
		held, err := holdAnswers(r, a, "GET", keys+"/long?timeout=1s", nil)
		r.refused("a read", err)
		r.within("bytes of answers that nobody reads", held, budget(r)/r.n*3/4-2*megabyte, budget(r)/r.n*3/4+megabyte)
	}},
	"bytes of results that were longer than expected": {agent: func(r *row, a *agent) {
		r.works("put", a.put("long", zeros[:megabyte]))
		_, _ = holdAnswers(r, a, "GET", keys+"/long?timeout=1s", nil) // so that a command gets little room
		held, err := holdAnswers(r, a, "POST", "/v1/groups/kv/propose?timeout=1m", kv.GetQuery("long"))
		r.refused("a command", err)
		r.within("bytes of results that nobody reads", held, budget(r)/r.n*3/4-2*megabyte, budget(r)/r.n*3/4+3*megabyte)
		switch err := a.streamed(commands("kv", 2000, kv.GetQuery("long"))); codeOf(err) {
		case r.code, pb.CodeBusy:
		default:
			r.Errorf("2,000 such commands on a stream: %s", describe(err))
		}
	}},
}

// holdRequests announces bodies and sends none, until one is refused. The node asks for a body when that
// has got room.
func holdRequests(r *row, a *agent, part int) error {
	request := fmt.Sprintf("%sContent-Length: %d\r\nExpect: 100-continue\r\n\r\n", head("PUT", keys+"/k?timeout=1s"), megabyte)
	for held := 0; held < part; held += megabyte {
		c := a.connect()
		defer c.Close()
		if answer, err := c.ask(request); err != nil || answer.StatusCode != http.StatusContinue {
			r.within("bytes of requests", held, part/3-megabyte, part/3+megabyte)
			r.works("a small write meanwhile", a.put("k", nil))
			return err
		}
	}
	return nil
}

// holdAnswers makes requests for a megabyte and does not read their answers, until one is refused.
func holdAnswers(r *row, a *agent, method, path string, body []byte) (held int, err error) {
	for ; held < memoryLimit; held += megabyte {
		answer, err := a.apart().begin(method, path, bytes.NewReader(body))
		switch code := codeOf(err); {
		case code == pb.CodeDeadline || code == pb.CodeNoQuorum || code == pb.CodeOutcomeUnknown: // the computer is busy
			held -= megabyte
		case err != nil:
			return held, err
		default:
			r.Cleanup(func() { answer.Body.Close() })
		}
	}
	return held, nil
}
