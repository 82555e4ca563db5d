package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
)

// TestTxnWithLowResultLimit: the conditions of a transaction hold, but the answers to its writes
// are longer than limits.result_bytes. The transaction must be refused and write nothing, with
// and without a session.
func TestTxnWithLowResultLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, nodes := serveKV(t, raftengine.Driver(), 1)
		spec := service.GroupSpec{Name: "orders", Machine: "builtin:kv", Replicas: 1, Limits: service.Limits{ResultBytes: 1000}}
		if _, err := nodes[0].Node.Ensure(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		p := &port{t: t, http: c.HTTP, base: "http://" + nodes[0].Info.ClientAddr}

		const group = "/v1/groups/orders/"
		id := strings.Repeat("05", 16)
		p.want(p.do("PUT", group+"sessions/"+id, ""), 204, "")
		p.want(p.do("PUT", group+"kv/a", strings.Repeat("x", 2000)), 200, "")
		puts := strings.Repeat(`{"op": "put", "key": "b", "text": ""},`, 400)
		body := func(exists bool) string {
			return fmt.Sprintf(`{"if": [{"key": "a", "exists": %v}], "then": [%s]}`, exists, strings.TrimSuffix(puts, ","))
		}
		for i, session := range [][]string{nil, {"Diarchy-Session: " + id, "Diarchy-Seq: 1"}, {"Diarchy-Session: " + id, "Diarchy-Seq: 1"}} {
			r := p.do("POST", group+"kv", body(true), append(session, "Content-Type: application/json")...)
			if p.want(r, http.StatusUnprocessableEntity, pb.CodeRefused); !strings.Contains(r.body, "all conditions held, but the answer would have more than") {
				t.Errorf("request %d: %s", i, r.body)
			}
		}
		r := p.do("POST", group+"kv", body(false), "Content-Type: application/json", "Diarchy-Session: "+id, "Diarchy-Seq: 2")
		if p.want(r, 200, ""); !strings.Contains(r.body, `"held":false`) {
			t.Errorf("a condition that does not hold: %s", r.body)
		}
		p.want(p.do("GET", group+"kv/b", ""), 404, pb.CodeNotFound)
	})
}

// TestFailedConditionsFitTheResultLimit: each condition that does not hold repeats its key's item in
// the response, although the machine's answer has the item once.
func TestFailedConditionsFitTheResultLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, nodes := serveKV(t, raftengine.Driver(), 1)
		spec := service.GroupSpec{Name: "orders", Machine: "builtin:kv", Replicas: 1, Limits: service.Limits{ResultBytes: 10_000}}
		if _, err := nodes[0].Node.Ensure(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		p := &port{t: t, http: c.HTTP, base: "http://" + nodes[0].Info.ClientAddr}
		p.want(p.do("PUT", "/v1/groups/orders/kv/a", strings.Repeat("x", 3000)), 200, "")
		for conditions, reported := range map[int]int{3: 3, 4: 0, 1024: 0} {
			guards := strings.Repeat(`,{"key": "a", "exists": false}`, conditions)[1:]
			r := p.do("POST", "/v1/groups/orders/kv", `{"if": [`+guards+`], "then": [{"op": "get", "key": "a"}]}`, "Content-Type: application/json")
			if p.want(r, 200, ""); !strings.Contains(r.body, `"held":false`) || strings.Count(r.body, `"if"`) != reported {
				t.Errorf("%d conditions: want %d in a response of %d bytes: %.100s", conditions, reported, len(r.body), r.body)
			}
		}
	})
}

func TestEncodingsOfATransaction(t *testing.T) {
	p := serve(t, nil)
	post := func(start, key string) reply {
		return p.do("POST", "/v1/groups/orders/kv", start+`{"then":[{"op":"put","key":"`+key+`","text":"1"}]}`, "Content-Type: application/json")
	}
	p.want(post("", "M\xfcller"), 400, "invalid")
	p.want(post("", `M\udcfcller`), 400, "invalid")
	p.want(post("\ufeff", "Müller"), 200, "")
	p.want(p.do("GET", "/v1/groups/orders/kv/M%C3%BCller", ""), 200, "")
}
