package server_test

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// shownDesk is a desk that prints its commands, has an example, and counts its captures.
type shownDesk struct {
	fsm.Machine
	*captureCount
	say func(string, bool)
}

type captureCount struct {
	captures, cost atomic.Int64
	bare           atomic.Int64 // instances for the group "bare", which are desks without examples
	fatal          atomic.Bool
	start          atomic.Int64                 // how long a new instance takes
	database       atomic.Pointer[fakeDatabase] // if set, new instances are databases
}

func (m *shownDesk) OnOutput(say func(string, bool)) { m.say = say }

func (m *shownDesk) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Queries = func(context.Context, uint64, int) ([][]byte, error) { return [][]byte{[]byte("sample")}, nil }
	if d := m.database.Load(); d != nil {
		o.Capabilities.SQL, o.Select = true, d.selects
	}
	return o, err
}

func (m *shownDesk) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	for _, e := range b.Entries {
		m.say(fmt.Sprint("printed ", e.Index), false)
	}
	return m.Machine.Apply(ctx, b, results)
}

func (m *shownDesk) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.captures.Add(1)
	if time.Sleep(time.Duration(m.cost.Load())); m.fatal.Load() {
		return nil, fmt.Errorf("out of memory")
	}
	return m.Machine.Snapshot(ctx)
}

// whileLooking runs a test on each engine, with a node that has no replica. The token "reader" may read everything.
func whileLooking(t *testing.T, test func(*testing.T, *talking, *captureCount)) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rig, count := noderig.New(t), new(captureCount)
				for _, node := range []string{"n1", "n2"} {
					rig.Serve(framework.NodeConfig{
						Name: node, Engines: map[string]engine.Driver{"vsr": vsrengine.Driver(), "raft": raftengine.Driver()}, SystemEngine: "vsr",
						Machines: func(group, _ string) (fsm.Factory, error) {
							return func(ctx context.Context) (fsm.Machine, error) {
								time.Sleep(time.Duration(count.start.Load()))
								m, err := desk.New(ctx)
								if group == "bare" {
									count.bare.Add(1)
									return m, err
								}
								return &shownDesk{Machine: m, captureCount: count}, err
							}, nil
						},
					}, server.Config{AdminToken: "admin", ReadToken: "reader"})
				}
				rig.Form()
				host, asked := rig.Running()[0], rig.Running()[1]
				if _, err := host.Node.Ensure(t.Context(), service.GroupSpec{Name: "desk", Engine: name, Replicas: 1, Nodes: []engine.NodeID{host.Info.ID}}); err != nil {
					t.Fatal(err)
				}
				for name, keys := range map[string]string{"ann": "", "bob": "a/"} {
					hash := sha256.Sum256([]byte(name))
					eventually.NoError(t, "a token", func() error {
						return host.Node.SetAccess(t.Context(), service.Grant{Name: name, Token: hash[:], Rules: []service.AccessRule{{Right: service.MayWrite, Groups: "desk", Keys: keys}}})
					})
				}
				time.Sleep(5 * time.Second)
				test(t, &talking{t, rig, asked.Node, "http://" + asked.Info.ClientAddr, rig.HTTP}, count)
			})
		})
	}
}

func (n *talking) activity() (a service.Activity) {
	n.t.Helper()
	if res := n.begin("admin", "GET", deskPath+"/activity?output", nil); json.NewDecoder(res.Body).Decode(&a) != nil || res.StatusCode != 200 {
		n.t.Fatal(res.Status)
	}
	return a
}

// browse sends a token as a browser does.
func (n *talking) browse(token, method, path, query string) *http.Response {
	n.t.Helper()
	first := n.begin(token, "GET", "/healthz", nil)
	first.Body.Close()
	r := first.Request.Clone(n.t.Context())
	r.Method, r.URL.Path, r.URL.RawQuery = method, path, query
	r.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(":"+token)))
	res, err := n.web.Do(r)
	if err != nil {
		n.t.Fatal(err)
	}
	return res
}

func TestAStateIsCapturedAgainOnlyIfTheMachineHasGotSomething(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		captures := func(parts ...string) int64 {
			t.Helper()
			time.Sleep(time.Second)
			before := count.captures.Load()
			n.want(n.begin("reader", "GET", deskPath+"/state", nil), 200, append(parts, `"current":true`)...)
			return count.captures.Load() - before
		}
		captures()
		n.want(n.begin("ann", "PUT", deskPath+"/sessions/"+deskSession, nil), 204)
		if captures() != 0 {
			t.Error("captured after a log entry that the machine has not got")
		}
		n.want(n.inSession(1, "who", ""), 200)
		captures(`"number":1`, `"Ended":0`)
		n.want(n.begin("ann", "DELETE", deskPath+"/sessions/"+deskSession, nil), 204)
		captures(`"number":1`, `"Ended":1`)

		backup := n.begin("admin", "GET", deskPath+"/snapshot", nil)
		saved, _ := io.ReadAll(backup.Body)
		backup.Body.Close()
		n.want(n.begin("admin", "PUT", deskPath+"/snapshot", saved), 200)
		if captures() == 0 {
			t.Error("not captured after a restore")
		}
	})
}

func TestLookingDoesNotKillAMachineAgain(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		n.do("")
		count.fatal.Store(true)
		before := count.captures.Load()
		for range 4 { // within the replica's own first pause
			n.want(n.begin("reader", "GET", deskPath+"/state", nil), 409, "out of memory")
			time.Sleep(time.Second)
		}
		if got := count.captures.Load() - before; got != 1 {
			t.Errorf("the machine has died of %d captures", got)
		}
	})
}

func TestAPageDoesNotStopAGroupOfOneReplica(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		count.cost.Store(int64(time.Second))
		n.want(n.begin("reader", "GET", deskPath+"/state", nil), 200)
		n.want(n.browse("reader", "GET", "/", "group=desk"), 200, "Ended")
		n.do("")
		time.Sleep(30 * time.Second)
		n.want(n.browse("reader", "GET", "/", "group=desk"), 200, "diarchy group state desk")
		n.want(n.begin("reader", "GET", deskPath+"/state", nil), 200)
	})
}

func TestNoInstanceIsStartedForAMachineWithoutExamples(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		if _, err := n.node.Ensure(t.Context(), service.GroupSpec{Name: "bare", Engine: "vsr", Replicas: 1}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		n.want(n.begin("reader", "GET", "/v1/groups/bare/activity", nil), 200, `"running"`)
		if time.Sleep(time.Second); count.bare.Load() != 1 {
			t.Errorf("%d instances", count.bare.Load())
		}
	})
}

func TestAllWhoLookShareOneCapture_extended(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		n.do("")
		count.cost.Store(int64(time.Second))
		before := count.captures.Load()
		var lookers sync.WaitGroup
		for range 8 {
			lookers.Go(func() {
				for range 30 {
					if _, err := n.node.State(t.Context(), "desk", service.StateQuery{}); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Second)
				}
			})
		}
		for range 30 {
			n.do("")
			time.Sleep(time.Second)
		}
		lookers.Wait()
		if got := count.captures.Load() - before; got != 2 {
			t.Errorf("%d captures of a second each in half a minute, expected 2", got)
		}
		n.want(n.begin("reader", "GET", deskPath+"/state?path=Ended", nil), 200, `"value":0`, `"current":false`)
		n.want(n.begin("reader", "GET", deskPath+"/state?path=nothing", nil), 400, "no such value")
		files := func() int {
			found, _ := filepath.Glob(n.rig.Dir + "/*/groups/*/replica/staged/tmp-*")
			return len(found)
		}
		looking := files()
		if time.Sleep(2 * time.Minute); looking != 1 || files() != 0 {
			t.Errorf("%d files while somebody looks, and %d afterwards", looking, files())
		}
	})
}

func TestAnswersAndOutputAreRecordedOnlyWhileSomebodyLooks(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, _ *captureCount) {
		n.do("unseen")
		n.activity()
		n.want(n.begin("ann", "PUT", deskPath+"/sessions/"+deskSession, nil), 204)
		n.want(n.inSession(1, "who", ""), 200)
		n.want(n.inSession(2, "answer", ""), 422)
		n.want(n.inSession(3, "wait", "?wait=1s"), 408)
		n.do("emit news hello")
		a, got := n.activity(), ""
		for _, c := range a.Commands {
			got += fmt.Sprintf("%s:%s:%s:%s ", c.Command.Data, c.CallerName, c.Outcome, c.Answer.Data)
		}
		if want := `"unseen"::: "who":ann:answered:"ann" "answer":ann:refused:nobody waits "wait":ann:waiting: "emit news hello"::answered:"" `; got != want {
			t.Errorf("the commands:\n%s\nexpected\n%s", got, want)
		}
		if len(a.Output) != 4 || len(a.Events) != 1 || a.CallerCount != 1 || a.Waiting.Count != 1 || a.Waiting.Oldest[0].Time.IsZero() || len(a.ExampleQueries) != 1 {
			t.Errorf("%+v", a)
		}
		time.Sleep(2 * time.Minute)
		n.do("unseen")
		if a = n.activity(); len(a.Output) != 0 || a.Commands[len(a.Commands)-1].Outcome != "" {
			t.Errorf("recorded while nobody looked: %+v", a)
		}
	})
}

func TestAHaltIsShownAndItsOutputIsNotRepeated(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, _ *captureCount) {
		n.activity()
		n.do("")
		command := desk.Command("panic " + strings.Repeat("long ", 1000))
		n.begin("ann", "POST", deskPath+"/propose", command)
		eventually.True(t, "the halt", func() bool { return n.activity().Halt != nil })
		if a := n.activity(); string(a.Halt.Command.Data) != string(command) || len(a.Output) != 2 {
			t.Errorf("%d bytes of the command; the output: %v", len(a.Halt.Command.Data), a.Output)
		}
		eventually.NoError(t, "the state before the command", func() error {
			_, err := n.node.State(t.Context(), "desk", service.StateQuery{})
			return err
		})
	})
}

func TestALookDuringACrashDoesNotHideTheState(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, count *captureCount) {
		count.start.Store(int64(5 * time.Second))
		n.do("")
		var sender sync.WaitGroup
		defer sender.Wait()
		sender.Go(func() { n.begin("ann", "POST", deskPath+"/propose", desk.Command("panic now")) })
		time.Sleep(2 * time.Second)
		_, _ = n.node.State(t.Context(), "desk", service.StateQuery{}) // it may be refused
		eventually.True(t, "the halt", func() bool { return n.activity().Halt != nil })
		time.Sleep(10 * time.Second)
		if _, err := n.node.State(t.Context(), "desk", service.StateQuery{}); err != nil {
			t.Error(err)
		}
	})
}

func TestWhoSeesWhatOfAMachine(t *testing.T) {
	whileLooking(t, func(t *testing.T, n *talking, _ *captureCount) {
		n.activity()
		n.want(n.begin("ann", "POST", deskPath+"/propose", []byte("\"emit <script> \u202e\"")), 200)
		for path, token := range map[string]string{"/state": "bob", "/activity": "bob", "/activity?output": "reader"} {
			res := n.begin(token, "GET", deskPath+path, nil)
			if res.Body.Close(); res.StatusCode != 403 {
				t.Errorf("%s asks for %s: %s", token, path, res.Status)
			}
		}
		for token, seesOutput := range map[string]bool{"reader": false, "admin": true} {
			n.want(n.browse(token, "POST", deskPath+"/propose", ""), 403)
			res := n.browse(token, "GET", "/", "group=desk")
			body, _ := io.ReadAll(res.Body)
			res.Body.Close()
			for text, want := range map[string]bool{"printed 1": seesOutput, "&lt;script&gt;": true, `\u202e`: true, "\u202e": false, "Send query": true, "Send command": false, "Ended": true} {
				if strings.Contains(string(body), text) != want {
					t.Errorf("the page of %s has %q: %v", token, text, !want)
				}
			}
		}
	})
}
