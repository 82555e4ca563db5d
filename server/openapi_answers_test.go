package server_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"mime"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/internal/testkit/signed"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// describedAPI is a client that knows a node only by its OpenAPI description, as a generated one does. It
// checks every request and every answer against that.
type describedAPI struct {
	t         *testing.T
	http      *http.Client
	base      string
	token     string
	schemas   *jsonschema.Compiler
	ops       map[string]describedOp
	succeeded map[string]bool
}

type describedOp struct {
	method, path string
	OperationID  string
	Tags         []string
	Parameters   []struct{ In, Name string }
	RequestBody  struct{ Content map[string]any }
	Responses    map[string]struct{ Content, Headers map[string]any }
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDescribedAPI(t *testing.T, c *http.Client, addr, token string) *describedAPI {
	a := &describedAPI{t: t, http: c, base: "http://" + addr, token: token, ops: map[string]describedOp{}, succeeded: map[string]bool{}}
	text, err := io.ReadAll(a.send("GET", "/v1/openapi.json", http.Header{}, "").Body)
	noError(t, err)
	var typed struct {
		Paths map[string]map[string]describedOp
	}
	noError(t, json.Unmarshal(text, &typed))
	for path, methods := range typed.Paths {
		for method, op := range methods {
			op.method, op.path = method, path
			a.ops[op.OperationID] = op
		}
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	noError(t, err)
	tighten(document)
	a.schemas = jsonschema.NewCompiler()
	a.schemas.AssertFormat()
	a.schemas.RegisterFormat(&jsonschema.Format{Name: "uuid", Validate: func(any) error {
		return errors.New("generated validators demand a version and a variant, which ids do not have")
	}})
	a.schemas.AssertContent()
	noError(t, a.schemas.AddResource("urn:api", document))
	return a
}

// tighten forbids what a client must tolerate, but this release must not send: fields that are not described.
// It also gives the format int64 its meaning.
func tighten(v any) {
	switch v := v.(type) {
	case []any:
		for _, inner := range v {
			tighten(inner)
		}
	case map[string]any:
		for _, inner := range v {
			tighten(inner)
		}
		if v["properties"] != nil {
			v["additionalProperties"] = false
		}
		if v["format"] == "int64" {
			v["maximum"] = json.Number(strconv.Itoa(math.MaxInt64))
		}
	}
}

func (a *describedAPI) send(method, target string, header http.Header, body string) *http.Response {
	a.t.Helper()
	r, err := http.NewRequestWithContext(a.t.Context(), strings.ToUpper(method), a.base+target, strings.NewReader(body))
	noError(a.t, err)
	r.Header = header
	r.Header.Set("Authorization", "Bearer "+a.token)
	answer, err := a.http.Do(r)
	noError(a.t, err)
	a.t.Cleanup(func() { answer.Body.Close() })
	return answer
}

// fits checks a value against the schema at a place in an operation. A text that is no JSON counts as a string.
func (a *describedAPI) fits(op describedOp, text string, at ...string) {
	a.t.Helper()
	pointer := ""
	for _, part := range slices.Concat([]string{"paths", op.path, op.method}, at, []string{"schema"}) {
		pointer += "/" + url.PathEscape(strings.ReplaceAll(part, "/", "~1"))
	}
	schema, err := a.schemas.Compile("urn:api#" + pointer)
	noError(a.t, err)
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err != nil || schema.Types != nil && slices.Contains(schema.Types.ToStrings(), "string") {
		value = text
	}
	if err := schema.Validate(value); err != nil {
		a.t.Errorf("%s: %s: %v\n%s", op.OperationID, at, err, text)
	}
}

// request makes a request from arguments of the form NAME=VALUE, where the name "body" is the body.
func (a *describedAPI) request(op describedOp, args []string) *http.Response {
	a.t.Helper()
	path, query, header, body := op.path, url.Values{}, http.Header{}, ""
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		if name == "body" {
			body = value
			continue
		}
		i := slices.IndexFunc(op.Parameters, func(p struct{ In, Name string }) bool { return p.Name == name })
		if i < 0 {
			a.t.Fatalf("%s: the parameter %s is not described", op.OperationID, name)
		}
		switch a.fits(op, value, "parameters", strconv.Itoa(i)); op.Parameters[i].In {
		case "path":
			path = strings.Replace(path, "{"+name+"}", url.PathEscape(value), 1)
		case "query":
			query.Set(name, value)
		default:
			header.Set(name, value)
		}
	}
	for media := range op.RequestBody.Content {
		header.Set("Content-Type", media)
		a.fits(op, body, "requestBody", "content", media)
	}
	return a.send(op.method, path+"?"+query.Encode(), header, body)
}

// call expects a status, and returns the answer's header and its body. A stream is left open: see lines.
func (a *describedAPI) call(status int, id string, args ...string) describedAnswer {
	a.t.Helper()
	op, ok := a.ops[id]
	if !ok {
		a.t.Fatalf("there is no operation %s", id)
	}
	r := a.request(op, args)
	media, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	got := describedAnswer{Response: r}
	if media != "application/x-ndjson" && media != "text/event-stream" {
		b, err := io.ReadAll(r.Body)
		noError(a.t, err)
		got.text = string(b)
	}
	if r.StatusCode != status {
		a.t.Fatalf("%s %.200q: status %d, expected %d: %s", id, args, r.StatusCode, status, got.text)
	}
	key := strconv.Itoa(status)
	if _, listed := op.Responses[key]; status < 400 {
		a.succeeded[id] = true
	} else if !listed {
		key = "default"
	}
	described, ok := op.Responses[key]
	if _, fits := described.Content[media]; !ok || !fits && (media != "" || described.Content != nil) {
		a.t.Fatalf("%s: status %d with %q is not described", id, status, media)
	}
	for name := range r.Header {
		if described.Headers[name] != nil {
			a.fits(op, r.Header.Get(name), "responses", key, "headers", name)
		} else if strings.HasPrefix(name, "Diarchy-") || name == "Location" || name == "Retry-After" {
			a.t.Errorf("%s: the header %s of status %d is not described", id, name, status)
		}
	}
	got.fits = func(text string) { a.t.Helper(); a.fits(op, text, "responses", key, "content", media) }
	if media == "application/json" {
		got.fits(got.text)
	}
	got.lines = bufio.NewScanner(r.Body)
	return got
}

type describedAnswer struct {
	*http.Response
	text  string
	lines *bufio.Scanner
	fits  func(text string)
}

// readUntil checks the lines of a stream, up to one that contains a text.
func (d describedAnswer) readUntil(t *testing.T, text string) {
	t.Helper()
	for d.lines.Scan() {
		if line := d.lines.Text(); line != "" {
			if d.fits(line); strings.Contains(line, text) {
				return
			}
		}
	}
	t.Fatalf("the stream has ended without %s: %v", text, d.lines.Err())
}

func TestAnswersFitTheOpenAPI_extended(t *testing.T) {
	for _, engines := range [][2]string{{"raft", "vsr"}, {"vsr", "raft"}} {
		t.Run(engines[0], func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := noderig.New(t)
				var addr string
				for _, name := range []string{"n1", "n2", "n3"} {
					addr = cmp.Or(addr, c.Serve(framework.NodeConfig{
						Name: name, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
						Deploy: framework.DeployConfig{
							Signers: func() (programs.Signers, error) { return signed.Key("ann").Allowed("kv"), nil },
							Start:   func(context.Context, string, programs.Bundle) (fsm.Machine, error) { return kv.New(), nil },
						},
						Machines: func(group, _ string) (fsm.Factory, error) {
							if group == "desk" {
								return desk.New, nil
							} else if group == "db" {
								return newDatabaseDesk, nil
							}
							return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
						},
					}, server.Config{AdminToken: "secret", Gatherer: prometheus.NewRegistry()}).Info.ClientAddr)
				}
				a := newDescribedAPI(t, c.HTTP, addr, "secret")
				a.call(503, "probeReady")
				a.call(503, "probeTerminate")
				c.Form()
				for _, name := range []string{"kv", "desk", "db"} {
					_, err := c.Running()[0].Node.Ensure(t.Context(), service.GroupSpec{Name: name, Engine: engines[0], Machine: "builtin:" + name, Replicas: 3})
					noError(t, err)
				}
				useKeys(a)
				useMachine(a)
				useConsumers(a)
				useGroups(a, engines[1])
				usePlay(a, c.Running()[0].Node)
				useCluster(a)
				time.Sleep(time.Minute) // until the moves and the switch have ended
				a.call(200, "probeTerminate")
				c.Stop(c.Running()[2])
				useStatus(a)
				c.Stop(c.Running()[1])
				time.Sleep(time.Minute) // until the node knows that it is alone
				a.call(421, "getKey", "group=kv", "key=a")
				a.call(200, "getHealth")
				for id, op := range a.ops {
					// The debug bundle has a profile of the processor, which cannot be taken in a bubble.
					if !a.succeeded[id] && op.Tags[0] != "internal" && id != "getDebugBundle" {
						t.Errorf("no answer of %s was checked", id)
					}
				}
			})
		})
	}
}

var sessionA, sessionB = strings.Repeat("a", 32), strings.Repeat("b", 32)

func useKeys(a *describedAPI) {
	const g = "group=kv"
	a.call(404, "getKey", g, "key=a/b")
	a.call(200, "listKeys", g)
	put := a.call(200, "putKey", g, "key=a/b", "body=1", "ttl=1h", "cas=0")
	a.call(200, "putKey", g, "key=\xff", "body=")
	a.call(409, "putKey", g, "key=a/b", "body=2", "cas=0")
	a.call(200, "getKey", g, "key=a/b", "consistency=stale", "Diarchy-Index="+put.Header.Get("Diarchy-Index"), "Diarchy-History="+put.Header.Get("Diarchy-History"))
	a.call(200, "getKey", g, "key=a/b", "index=2", "changed=true", "wait=1s")
	a.call(412, "getKey", g, "key=a/b", "Diarchy-Index=1", "Diarchy-History=11111111-1111-1111-1111-111111111111")
	a.call(200, "listKeys", g, "keys_only=true", "limit=1", "after=a")
	a.call(200, "listKeys", g, "watch=false")
	watch := a.call(200, "listKeys", g, "watch=true")
	watch.readUntil(a.t, `{"position"`)
	a.call(200, "transact", g, `body={"if": [{"key": "a/b", "text": "1"}, {"key": "a/b", "value": "MQ=="}, {"key_base64": "/w==", "exists": true}, {"key": "n", "revision": 0}],
		"then": [{"op": "add", "key": "n", "by": -9007199254740993}, {"op": "get", "key": "n"}, {"op": "get", "key": "none"}, {"op": "append", "key": "c", "value": "MQ=="},
		{"op": "put", "key": "d", "text": "1", "ttl": "1s"}, {"op": "delete", "key_base64": "/w=="}]}`)
	a.call(200, "transact", g, `body={"if": [{"key": "none", "exists": true}, {"key": "n", "exists": false}], "then": [{"op": "get", "key": "n"}]}`)
	a.call(422, "transact", g, `body={"else": [{"op": "get", "key": "n"}], "then": [{"op": "put", "key": "x", "text": "x"}, {"op": "add", "key": "x", "by": 1}]}`)
	a.call(400, "transact", g, `body={}`)
	watch.readUntil(a.t, `"expired"`)
	a.call(409, "deleteKey", g, "key=n", "cas=1")
	a.call(200, "deleteKey", g, "key=n")
	a.call(200, "deleteKeys", g, "prefix=c", "limit=5")
	for _, id := range []string{sessionA, sessionB} {
		a.call(204, "openSession", g, "session="+id, "ttl=1m")
	}
	for range 2 {
		a.call(200, "putKey", g, "key=lock", "hold=lock", "body=", "Diarchy-Session="+sessionA, "Diarchy-Seq=1", "Diarchy-Acked=1")
	}
	waiting := a.call(408, "putKey", g, "key=lock", "hold=lock", "wait=1s", "body=", "Diarchy-Session="+sessionB, "Diarchy-Seq=1")
	a.call(200, "deleteKey", g, "key=lock")
	for _, id := range []string{"awaitCall", "giveUpCall"} {
		a.call(200, id, g, "session="+sessionB, "call="+path.Base(waiting.Header.Get("Location")))
	}
	const raw = "application/octet-stream"
	if got := a.send("GET", waiting.Header.Get("Location"), http.Header{"Accept": {raw}}, "").Header.Get("Content-Type"); got != raw {
		a.t.Errorf("a grant for a client that accepts only bytes has the type %q", got)
	}
	watch.Body.Close()
}

func useMachine(a *describedAPI) {
	const g = "group=desk"
	command := func(text string) string { return "body=" + string(desk.Command(text)) }
	session := "session=" + sessionA
	wait := func(seq int) string {
		r := a.call(408, "propose", g, command("wait"), "wait=1s", "Diarchy-Session="+sessionA, fmt.Sprint("Diarchy-Seq=", seq))
		return "call=" + regexp.MustCompile(`\d+$`).FindString(r.Header.Get("Location"))
	}
	a.call(204, "openSession", g, session, "ordered=true", "ttl=1m")
	a.call(204, "keepAlive", g, session)
	events := a.call(200, "followEvents", g, "prefix=")
	events.readUntil(a.t, "position")
	a.call(200, "propose", g, command("emit paid 7"))
	events.readUntil(a.t, "paid")
	a.call(422, "propose", g, "body=")
	a.call(200, "query", g, "body=")
	call := wait(1)
	a.call(408, "awaitCall", g, session, call, "wait=1s")
	a.call(200, "propose", g, command("answer yes"))
	a.call(200, "awaitCall", g, session, call)
	a.call(200, "giveUpCall", g, session, call)
	call = wait(2)
	a.call(200, "getState", g, "limit=1")
	a.call(200, "getState", "group=db")
	a.call(200, "select", "group=db", "sql=select * from notes", "limit=1")
	a.call(400, "select", "group=db", "sql=delete")
	a.call(501, "select", g, "sql=select 1")
	a.call(200, "getActivity", g)
	a.call(204, "giveUpCall", g, session, call)
	a.call(410, "awaitCall", g, session, call)
	a.call(204, "closeSession", g, session)
	a.call(410, "keepAlive", g, session)
	tail := a.call(200, "tail", g, "from=1")
	tail.readUntil(a.t, `"number":5`)
	a.call(200, "restoreBackup", g, "body="+a.call(200, "saveBackup", g).text)
	tail.readUntil(a.t, "other_history")
	events.readUntil(a.t, "other_history")
}

func useConsumers(a *describedAPI) {
	const g, c = "group=desk", "consumer=mail"
	a.call(200, "listConsumers", g)
	a.call(404, "fetchEvents", g, c)
	a.call(400, "createConsumer", g, c, "prefix=pa", "topic=paid")
	a.call(204, "createConsumer", g, c, "prefix=pa")
	a.call(409, "createConsumer", g, c, "topic=pa")
	a.call(200, "fetchEvents", g, c, "wait=1s")
	for _, text := range []string{"emit paid 1", "emit sent 2", "emit paid 3"} {
		a.call(200, "propose", g, "body="+string(desk.Command(text)))
	}
	var got struct {
		Turn      uint64
		Last      string
		LastEvent string `json:"last_event"`
	}
	noError(a.t, json.Unmarshal([]byte(a.call(200, "fetchEvents", g, c, "max_events=1").text), &got))
	turn := fmt.Sprint("turn=", got.Turn)
	a.call(400, "ackEvents", g, c, "through=first")
	a.call(204, "ackEvents", g, c, "through="+got.Last, turn)
	a.call(204, "releaseConsumer", g, c, turn)
	a.call(409, "fetchEvents", g, c, turn)
	if list := a.call(200, "listConsumers", g).text; !strings.Contains(list, `"events":1,`) {
		a.t.Errorf("one event should be left: %s", list)
	}
	a.call(200, "restoreBackup", g, "body="+a.call(200, "saveBackup", g).text)
	noError(a.t, json.Unmarshal([]byte(a.call(412, "fetchEvents", g, c).text), &got))
	a.call(200, "getGroup", g)
	a.call(412, "resumeConsumer", g, c, "last_event="+got.Last)
	a.call(204, "resumeConsumer", g, c, "last_event="+got.LastEvent)
	if dropped := a.call(204, "skipEvents", g, c, "through="+got.LastEvent).Header.Get("Diarchy-Dropped"); dropped != "1" {
		a.t.Errorf("the skip has dropped %q events", dropped)
	}
	a.call(204, "deleteConsumer", g, c)
}

func usePlay(a *describedAPI, n *framework.Node) {
	var export strings.Builder
	_, err := n.Export(a.t.Context(), "desk", &export)
	noError(a.t, err)
	a.call(200, "playExport", "group=desk", "until=latest", "body="+export.String())
	a.call(400, "playExport", "group=desk", "until=2027-01-05T14:31:00", "body="+export.String())
	a.call(400, "playExport", "group=desk", "body="+export.String()[:export.Len()-1])
}

func useGroups(a *describedAPI, otherEngine string) {
	const g = "group=kv"
	to := `body={"engine": "` + otherEngine + `"}`
	a.call(200, "getChecksum", g)
	a.call(501, "getState", g)
	a.call(200, "getActivity", g, "output=true")
	bundle, machine := signed.Key("ann").Bundle("kv", "2", "a program")
	stranger, _ := signed.Key("bob").Bundle("kv", "2", "a program")
	a.call(403, "sendProgram", g, "body="+string(stranger))
	a.call(400, "sendProgram", g, "body="+string(bundle[:len(bundle)-1]))
	a.call(200, "sendProgram", g, "body="+string(bundle))
	if list := a.call(200, "listPrograms", g).text; !strings.Contains(list, `"by":"client.token_file"`) || a.call(200, "fetchProgram", g, "machine="+machine).text != string(bundle) {
		a.t.Errorf("the program is not as it was sent: %s", list)
	}
	a.call(200, "copyProgram", "group=tenant", "machine="+machine, "source="+strings.TrimPrefix(g, "group="))
	a.call(400, "copyProgram", "group=tenant", "machine="+machine, "source=other")
	a.call(200, "switchEngine", g, `body={"engine": "vsr", "durability": "memory", "options": {"pipeline": "4"}}`, "dry_run=true")
	a.call(202, "switchEngine", g, to)
	useStatus(a)
	a.call(200, "switchEngine", g, to, "wait=5m")
	a.call(200, "cancelSwitch", g)
	time.Sleep(5 * time.Minute) // so that the replicas have compared their digests
	useStatus(a)
}

func useStatus(a *describedAPI) {
	for _, id := range []string{"listGroups", "listNodes", "getHealth", "getStatus"} {
		a.call(200, id)
	}
	a.call(200, "getGroup", "group=kv")
	a.call(200, "getGroup", "group=kv", "local=true")
}

func useCluster(a *describedAPI) {
	for _, id := range []string{"getOpenAPI", "getMetrics", "probeAlive", "probeReady", "probeClients", "probeRestart", "getPage", "getPageStyle", "getPageScript"} {
		a.call(200, id)
	}
	a.call(200, "getKeysPage", "group=kv")
	a.call(404, "getGroup", "group=none")
	a.call(400, "getDebugBundle", "seconds=61")
	a.call(421, "listGroups", "Diarchy-Cluster=11111111-1111-1111-1111-111111111111")
	stranger := *a
	stranger.token = "wrong"
	stranger.call(401, "listGroups")
}
