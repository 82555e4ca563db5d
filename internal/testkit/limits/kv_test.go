package limits

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

var kvCases = map[string]limitCase{
	"a key": {agent: func(r *row, a *agent) {
		r.edge("in a path", func(n int) error { return a.put(strings.Repeat("k", n), nil) }, 5)
		r.edge("in a transaction", func(n int) error {
			return a.transact(`{"then":[{"op":"delete","key":"` + strings.Repeat("k", n) + `"}]}`)
		}, 200)
	}},
	"a value": {agent: func(r *row, a *agent) {
		r.edge("put", func(n int) error { return a.put("long", zeros[:n]) })
		r.refused("append", a.propose(kv.Append("long", zeros[:1])))
		r.flood("append", 100, func() error { return a.apart().propose(kv.Append("long", zeros[:r.n])) })
	}},
	"a time to live": {agent: func(r *row, a *agent) {
		r.edge("put", func(n int) error { return errorOf(a.http("PUT", keys+"/k?ttl="+time.Duration(n).String(), nil)) }, 2)
		r.refused("more than 64 bits hold", errorOf(a.http("PUT", keys+"/k?ttl=876000000h", nil)))
	}},
	"the conditions of a transaction, and each of its lists of operations": {agent: func(r *row, a *agent) {
		for list, element := range map[string]string{"if": `{"key":"k","exists":true}`, "then": `{"op":"get","key":"k"}`, "else": `{"op":"get","key":"k"}`} {
			txn := func(element string, n int) string {
				other := `"then":[{"op":"get","key":"k"}],`
				if list == "then" {
					other = ""
				}
				return `{` + other + `"` + list + `":[` + strings.Repeat(element+",", n-1) + element + `]}`
			}
			r.edge(list, func(n int) error { return a.transact(txn(element, n)) }, 30)
			empty := txn("{}", 300*r.n)
			r.flood(list, 32, func() error { return a.apart().transact(empty) })
		}
	}},
	"the answer to a transaction": {unnamed: textIsResult, agent: func(r *row, a *agent) {
		get := func(keys ...string) (t kv.Txn) {
			for _, key := range keys {
				t.Then = append(t.Then, kv.GetQuery(key))
			}
			return t
		}
		r.works("put", a.put("long", zeros[:megabyte]))
		const besideValues = 128 // at most
		r.works("put", a.put("rest", zeros[:r.n-megabyte-besideValues]))
		r.works("at the limit", a.propose(get("long", "rest").Command()))
		r.works("put", a.put("rest", zeros[:r.n-megabyte]))
		r.refused("past the limit", a.propose(get("long", "rest").Command()))
		far := get(slices.Repeat([]string{"long"}, 1000)...).Command()
		r.flood("1,000 times the limit", 32, func() error { return a.apart().propose(far) })
	}},
	"items in one list": {agent: func(r *row, a *agent) {
		tryPages(r, a, func(limit int) (int, bool) {
			var page struct {
				Items []struct{}
				More  bool
			}
			decode(r, &page)(a.http("GET", fmt.Sprintf("%s?prefix=k&limit=%d", keys, limit), nil))
			return len(page.Items), page.More
		})
	}},
	"keys in one step of `kv delete --prefix`": {agent: func(r *row, a *agent) {
		tryPages(r, a, func(limit int) (int, bool) {
			var step struct {
				Deleted int
				More    bool
			}
			decode(r, &step)(a.http("DELETE", fmt.Sprintf("%s?prefix=k&limit=%d", keys, limit), nil))
			return step.Deleted, step.More
		})
	}},
}

func (p *port) transact(text string) error {
	return errorOf(p.http("POST", keys+"?timeout=1m", []byte(text)))
}

func (p *port) propose(command []byte, header ...string) error {
	return errorOf(p.http("POST", "/v1/groups/kv/propose?timeout=1m", command, header...))
}

func decode(r *row, into any) func([]byte, error) {
	return func(body []byte, err error) {
		r.Helper()
		r.works("the request", err)
		r.works("the answer", json.Unmarshal(body, into))
	}
}

// tryPages asks for more and more of four times as many keys as the limit.
func tryPages(r *row, a *agent, page func(limit int) (n int, more bool)) {
	fill := commands("kv", 4*r.n, nil)
	for i, p := range fill.Runs[0].Proposals {
		p.Data = kv.Put(fmt.Sprint("k", i), nil, 0)
	}
	for part := range slices.Chunk(fill.Runs[0].Proposals, 4096) {
		r.works("put", a.streamed(&pb.StreamRequest{Runs: []*pb.Run{{Group: "kv", Proposals: part}}, TimeoutMs: fill.TimeoutMs}))
	}
	for _, limit := range []int{r.n, r.n + 1, 1000 * r.n} {
		if n, more := page(limit); n != r.n || !more {
			r.Errorf("?limit=%d: %d keys, more = %v", limit, n, more)
		}
	}
}
