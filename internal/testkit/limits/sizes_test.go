package limits

import (
	"bytes"
	"io"
	"slices"
	"strconv"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	whyTalker    = "the built-in machine keeps its answers within the limit"
	textIsResult = "the text is a result, on which replicas of all releases must agree"
)

var sizeCases = map[string]limitCase{
	"a command": {agent: func(r *row, a *agent) {
		single := func(b []byte) encoded { return encode(&pb.ProposeRequest{Group: "kv", Data: b}) }
		tryData(r, overHTTP(a, "propose"), 30*r.n)
		tryData(r, overGRPC(a, pb.DiarchyProposeProcedure, single, commands), 30*r.n)
	}},
	"a query": {agent: func(r *row, a *agent) {
		single := func(b []byte) encoded { return encode(&pb.QueryRequest{Group: "kv", Data: b}) }
		tryData(r, overHTTP(a, "query"), 10*r.n)
		tryData(r, overGRPC(a, pb.DiarchyQueryProcedure, single, reads), 10*r.n)
	}},
	"the result of a command": {
		why: whyTalker, unnamed: textIsResult,
		bubble: func(r *row) { tryAnswers(r, "propose") },
	},
	"the answer to a query": {why: whyTalker, bubble: func(r *row) { tryAnswers(r, "query") }},

	"a message of `Propose`, `Query`, `Stream` or `RestoreSnapshot`": {agent: func(r *row, a *agent) {
		tryMessages(r, a, pb.DiarchyQueryProcedure, encode(&pb.QueryRequest{Group: "kv", Data: kv.GetQuery("small")}))
		bomb := padded(encoded{}, r.n).gzipped(100)
		for _, procedure := range []string{pb.DiarchyProposeProcedure, pb.DiarchyStreamProcedure} {
			r.refused(procedure, a.call(procedure, padded(encoded{}, r.n+1)))
			r.flood(procedure+", compressed", 4, func() error { return a.call(procedure, bomb) })
		}
		if err := a.call(pb.DiarchyRestoreSnapshotProcedure, bomb); codeOf(err) != pb.CodeInvalid || !strings.Contains(err.Error(), strconv.Itoa(r.n)) {
			r.Errorf("a restore: %s", describe(err))
		}
		r.refused("the Go client's stream", a.streamed(commands("kv", 1, zeros[:r.n])))
	}},
	"a message of another gRPC method": {agent: func(r *row, a *agent) {
		tryMessages(r, a, pb.DiarchyGroupStatusProcedure, encode(&pb.GroupStatusRequest{Group: "kv"}))
	}},
	"runs and calls in one message of a stream": {agent: func(r *row, a *agent) {
		message := func(n int) *pb.StreamRequest { return reads("kv", n-1, kv.GetQuery("small")) }
		r.edge("the Go client's stream", func(n int) error { return a.streamed(message(n)) })
		r.edge("gRPC", func(n int) error { return a.call(pb.DiarchyStreamProcedure, encode(message(n))) })
		emptyRuns := encoded{bytes: bytes.Repeat([]byte{1<<3 | byte(protowire.BytesType), 0}, 100*r.n)}
		for _, m := range []encoded{emptyRuns, emptyRuns.gzipped(2)} {
			r.flood("empty runs", 8, func() error { return a.call(pb.DiarchyStreamProcedure, m) })
		}
	}},
	"the headers of a request": {agent: func(r *row, a *agent) {
		request := func(n int) string {
			start, end := head("GET", keys+"/small")+"Padding: ", "\r\n\r\n"
			return start + strings.Repeat("x", n-len(start)-len(end)) + end
		}
		r.works("at the limit", errorOf(a.connect().ask(request(r.n))))
		if _, err := a.connect().ask(request(r.n + 8<<10 + 1)); err == nil || err.Error() != "status 431" {
			r.Errorf("past the limit: %v", err)
		}
		far, conns := request(100*r.n), make([]*conn, 300)
		for i := range conns {
			conns[i] = a.connect()
		}
		atOnce(len(conns), len(conns), func(i int) {
			if _, err := conns[i].ask(far); err == nil { // the reset of the connection can overtake the status
				r.Error("far past the limit: no error")
			}
		})
	}},
}

// ways has functions that prepare a call with a command or a query, by their names.
type ways map[string]func(data []byte) func() error

func overHTTP(a *agent, route string) ways {
	post := func(body io.Reader) error {
		return errorOf(bodyOf(a.apart().begin("POST", "/v1/groups/kv/"+route, body)))
	}
	return ways{
		"HTTP": func(data []byte) func() error {
			return func() error { return post(bytes.NewReader(data)) }
		},
		"HTTP without a length": func(data []byte) func() error {
			return func() error { return post(io.MultiReader(bytes.NewReader(data))) }
		},
	}
}

func overGRPC(a *agent, procedure string, single func([]byte) encoded, batch func(string, int, []byte) *pb.StreamRequest) ways {
	return ways{
		"gRPC":             func(data []byte) func() error { return calling(a, procedure, single(data)) },
		"gRPC, compressed": func(data []byte) func() error { return calling(a, procedure, single(data).gzipped(1)) },
		"a stream of gRPC": func(data []byte) func() error {
			return calling(a, pb.DiarchyStreamProcedure, encode(batch("kv", 1, data)))
		},
		"the Go client's stream": func(data []byte) func() error {
			return func() error { return a.streamed(batch("kv", 1, data)) }
		},
	}
}

// tryData sends zeros, which the machine does not understand. Of the size "far", it sends many at once.
func tryData(r *row, all ways, far int) {
	for how, prepare := range all {
		r.edge(how, func(n int) error {
			err := patiently(prepare(zeros[:n]))
			if code := codeOf(err); code == pb.CodeRefused || code == pb.CodeInvalid { // by the machine
				return nil
			}
			return err
		})
		r.flood(how, 10, prepare(zeros[:far]))
	}
}

func calling(a *agent, procedure string, m encoded) func() error {
	return func() error { return a.call(procedure, m) }
}

func tryAnswers(r *row, route string) {
	n := startNode(r, newTalker)
	r.edge(route, func(size int) error {
		answer, err := n.http("POST", "/v1/groups/kv/"+route, []byte(strconv.Itoa(size)))
		if err == nil && len(answer) != size {
			r.Errorf("an answer of %d bytes has %d", size, len(answer))
		}
		return err
	}, 100)
}

// padded adds an unknown field to a message, so that it has n bytes.
func padded(m encoded, n int) encoded {
	b := protowire.AppendTag(slices.Clone(m.bytes), 1000, protowire.BytesType)
	rest := n - len(b)
	return encoded{bytes: protowire.AppendBytes(b, zeros[:rest-protowire.SizeVarint(uint64(rest))])}
}

func tryMessages(r *row, a *agent, procedure string, m encoded) {
	r.edge("gRPC", func(n int) error { return a.call(procedure, padded(m, n)) })
	r.edge("gRPC, compressed", func(n int) error { return a.call(procedure, padded(m, n).gzipped(1)) })
	r.edge("the connect protocol", func(n int) error {
		_, err := a.apart().http("POST", procedure, padded(m, n).bytes, "Content-Type", "application/proto")
		if codeOf(err) == "resource_exhausted" {
			return failure(pb.CodeTooLarge, err.Error())
		}
		return err
	})
	r.flood("gRPC", 16, calling(a, procedure, padded(m, len(zeros))))
	r.flood("gRPC, compressed", 16, calling(a, procedure, padded(m, r.n).gzipped(100)))
}
