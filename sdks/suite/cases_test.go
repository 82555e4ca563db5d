//go:build unix

package suite

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/history"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// The cases of one lane share a cluster. Lanes run at the same time, because they mostly wait.
var lanes = [][]struct {
	name string
	run  func(*testing.T, *cluster)
}{
	{{"keys", keys}, {"errors", refusals}, {"skipped", skipped}, {"lost answers", lostAnswers}, {"other cluster", otherCluster}, {"security", security}, {"rotation", rotation}, {"watch", watch}},
	{{"history", faultyHistory}, {"events and calls", eventsAndCalls}, {"many calls", manyCalls}, {"sign-up", signUp}, {"zone", zone}},
	{{"cloned process", clonedProcess}, {"lock", lock}, {"lost lock", lostLock}, {"evicted session", evictedSession}},
	{{"deferred by key", deferredByKey}, {"evicted with key", evictedWithKey}, {"repeat by key", repeatByKey}, {"holder on a silent node", holderOnSilentNode}},
	{
		{"consumer", consumer}, {"consumer takeover", consumerTakeover}, {"consumer after a restore", consumerAfterRestore},
		{"consumer undoes", consumerUndoes}, {"consumer after a corrected restore", consumerAfterCorrectedRestore},
		{"consumer isolates a failing event", consumerIsolatesAFailingEvent},
	},
	{{"old site", oldSite}, {"replaced server", replacedServer}, {"watch without nodes", watchWithoutNodes}, {"failover elsewhere", failoverElsewhere}},
	{{"holder after outages", holderAfterOutages}, {"waiter after an outage", waiterAfterOutage}, {"paused waiter", pausedWaiter}, {"interrupted waiter", interruptedWaiter}},
	{
		{"crowd loses answers", crowdLosesAnswers}, {"impatient in a crowd", impatientInCrowd}, {"slow group beside a crowd", slowGroupBesideCrowd},
		{"odd commands in a crowd", oddCommandsInCrowd}, {"crowd behind a proxy", crowdBehindProxy},
	},
	{
		{"frozen behind a proxy", frozenBehindProxy}, {"hidden nodes", hiddenNodes}, {"slow forwarded query", slowForwardedQuery},
		{"cut off behind a balancer", cutOffBehindBalancer}, {"first command", firstCommand}, {"greeting", overlappedGreeting},
		{"proxy without a route", proxyWithoutRoute},
	},
}

func run(t *testing.T, command []string, engines ...string) {
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	for _, engine := range engines {
		var all sync.WaitGroup
		for i, cases := range lanes {
			all.Go(func() {
				t.Run(fmt.Sprint(engine, i), func(t *testing.T) {
					c := subject{command: command, binary: binary, engine: engine}.start(t, 3, "", nil)
					for _, each := range cases {
						c.mend()
						t.Run(each.name, func(t *testing.T) { each.run(t, c) })
					}
				})
			})
		}
		all.Wait()
	}
}

func keys(t *testing.T, c *cluster) {
	_, follower := c.roles(t, "kv")
	d := c.connect(t, follower)
	revision := d.do(request{Op: "put", Key: "größe", Value: "zwölf"}).Number
	equal(t, "what others read", c.value(t, "größe"), "zwölf")
	equal(t, "the revision", d.do(request{Op: "get", Key: "größe"}).Number, revision)
	equal(t, "the conflict's revision", d.fails(request{Op: "cas", Key: "größe"}, "conflict", "no").Index, revision)
	d.do(request{Op: "cas", Key: "größe", Number: revision})
	d.do(request{Op: "delete", Key: "größe"})
	equal(t, "the revision of no key", d.do(request{Op: "get", Key: "größe"}).Number, 0)
	equal(t, "the sum", d.do(request{Op: "add", Key: "debt", Number: -1 << 40}).Number, -1<<40)
	for i := range 5 { // several pages
		d.do(request{Op: "put", Key: fmt.Sprint("l/", i), Value: strings.Repeat("x", 400_000)})
	}
	equal(t, "the list", d.do(request{Op: "list", Key: "l/"}).Value, "l/0 l/1 l/2 l/3 l/4")
}

func toDesk(text string) request {
	return request{Op: "propose", Group: "desk", Value: string(desk.Command(text))}
}

func refusals(t *testing.T, c *cluster) {
	d := c.connectPatiently(t)
	d.fails(request{Op: "put", Group: "nowhere", Key: "k"}, "no_such_group", "no")
	d.fails(toDesk(strings.Repeat("x", 5<<20)), "too_large", "no")
	equal(t, "the refusal", d.fails(toDesk("answer x"), "refused", "yes").Message, "nobody waits")
	c.cutOff()
	c.connect(t).fails(request{Op: "put", Key: "k", Timeout: 0.3}, "", "no")
}

func skipped(t *testing.T, c *cluster) {
	const text = "the command was skipped: it crashed the machine, and had no effect: panic: "
	d := c.connect(t)
	equal(t, "the error", d.fails(toDesk("panic first"), "skipped", "no").Message, text+"first")

	c.mute("panic again")
	answer := d.begin(toDesk("panic again"))
	eventually.True(t, "the command is skipped", func() bool {
		s, _ := c.witness.Group("desk").Status(t.Context())
		return strings.Contains(fmt.Sprint(s.GetProblems()), "panic: again")
	})
	c.mend()
	equal(t, "the error of a retry", answer().Message, text+"again")
}

func lostAnswers(t *testing.T, c *cluster) {
	d := c.connect(t)
	add := request{Op: "add", Key: "counted once", Number: 1}
	d.do(add)
	c.mute(add.Key)
	answer := d.begin(add)
	eventually.True(t, "the command is executed", func() bool { return c.value(t, add.Key) != "1" })
	c.mend()
	equal(t, mark.Unsafe+"the sum after a retry", succeeded(t, answer()).Number, 2)

	c.mute(add.Key)
	add.Timeout = 2
	d.fails(add, "", "maybe")
	c.mend()
	d.do(request{Op: "get", Key: "another"})
	c.mute(add.Key)
	d.fails(request{Op: "get", Key: add.Key, Timeout: 0.3}, "", "no")
}

// The leader's address leads into another cluster, so a follower has to forward.
func otherCluster(t *testing.T, c *cluster) {
	theirs := c.start(t, 1, "", nil)
	leader, follower := c.roles(t, "kv")
	c.relays[leader].lead(theirs.Nodes[0].ClientAddr())
	d := c.connect(t, follower)
	for range 2 { // the first is forwarded
		d.do(request{Op: "put", Key: "home", Value: "ours"})
	}
	equal(t, mark.Unsafe+"the key in the other cluster", theirs.value(t, "home"), "")
	equal(t, mark.Unsafe+"the key", c.value(t, "home"), "ours")
	eventually.True(t, "the client has tried the leader's address", c.relays[leader].used)

	// The configured address leads there too, as if the nodes had restarted without their data.
	for _, r := range c.relays {
		r.lead(theirs.Nodes[0].ClientAddr())
	}
	eventually.True(t, "the error says what to do", func() bool {
		a := d.begin(request{Op: "get", Key: "home", Timeout: 1})()
		equal(t, mark.Unsafe+"the other cluster has answered", a.Code == "", false)
		return a.Code == "other_cluster" && strings.Contains(a.Message, "restart this client")
	})
	d.fails(request{Op: "put", Key: "home", Value: "moved", Timeout: 0.3}, "", "no")
	equal(t, mark.Unsafe+"the key in the other cluster", theirs.value(t, "home"), "")
	c.connect(t, follower).do(request{Op: "put", Key: "home", Value: "moved"})
	equal(t, "the key of a new client", theirs.value(t, "home"), "moved")
}

func security(t *testing.T, c *cluster) {
	dir := t.TempDir()
	pair := func(name string) certs.Pair {
		return certs.Pair{Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
	}
	ca, node, own, stranger, tokens := pair("ca"), pair("n1"), pair("own"), pair("stranger"), filepath.Join(dir, "token")
	const token = "a-token-for-this-test-0123456789abcdef"
	check(t, os.WriteFile(tokens, []byte(token), 0o600))
	check(t, certs.CreateCA(ca, certs.CAOptions{}))
	check(t, certs.CreateCA(stranger, certs.CAOptions{}))
	check(t, certs.CreateLeaf(ca, node, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}}))
	check(t, certs.CreateLeaf(ca, own, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleClient, Name: "shop"}}))
	source, err := certs.Load(certs.Files{CA: ca.Cert}, slog.Default())
	check(t, err)
	c = c.start(t, 1, fmt.Sprintf("tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}", ca.Cert, node.Cert, node.Key), source.Client())

	// The token comes with a restart, since Start itself sends none.
	n, file := c.Nodes[0], filepath.Join(dir, "token.hcl")
	check(t, os.WriteFile(file, fmt.Appendf(nil, "client { token_file = %q }\n", tokens), 0o600))
	n.AddConfig(file)
	n.Process().Kill()
	check(t, n.Start())
	with := func(s settings) *driver {
		s.Addresses = []string{n.ClientAddr()}
		return startDriver(t, c.command, s)
	}
	put := request{Op: "put", Key: "k"}
	with(settings{CA: ca.Cert, Token: token}).do(put)
	with(settings{CA: ca.Cert, Token: "wrong"}).fails(put, "unauthenticated", "no")

	grant := exec.Command(c.binary, "access", "add", "shop", "--certificate", "shop", "--write", "desk", "--addr", n.ClientAddr(), "--ca-file", ca.Cert, "--token-file", tokens)
	if out, err := grant.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	d := with(savedByPeople(t, settings{CA: ca.Cert, Cert: own.Cert, Key: own.Key}, stranger.Cert))
	equal(t, "the caller", d.do(toDesk("who")).Value, `"shop"`)
	admin := with(settings{CA: ca.Cert, Token: token})
	for _, each := range []*driver{admin, d} {
		caller := each.do(toDesk("who")).Value
		each.do(request{Op: "warm", Group: "desk", Value: toDesk("who").Value})
		equal(t, "the caller on the fastest transport", each.do(toDesk("who")).Value, caller)
	}
	d.fails(put, "denied", "no")

	grant = exec.Command(c.binary, "access", "add", "mail", "--consume", "desk:mail", "--addr", n.ClientAddr(), "--ca-file", ca.Cert, "--token-file", tokens)
	granted, err := grant.Output()
	check(t, err)
	onlyConsumes(with(settings{CA: ca.Cert, Token: token}), with(settings{CA: ca.Cert, Token: strings.TrimSpace(string(granted))}))

	put.Timeout = 0.5
	foreign := pair("foreign")
	check(t, certs.CreateLeaf(stranger, foreign, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleClient, Name: "shop"}}))
	refused := map[string]settings{stranger.Cert: {CA: stranger.Cert, Token: token}}
	isGo := slices.Equal(c.command, goCommand()) // it gets no paths, and its driver verifies the certificate first
	if !isGo {
		refused[foreign.Cert] = settings{CA: ca.Cert, Cert: foreign.Cert, Key: foreign.Key}
	}
	for file, s := range refused {
		d := with(s)
		// On a busy computer, the time may run out before the handshake has failed.
		for ctx := eventually.Context(t); !strings.Contains(d.fails(put, "", "no").Message, file) && !isGo; {
			if ctx.Err() != nil {
				t.Fatalf("the error does not name %s: %s", file, d.fails(put, "", "no").Message)
			}
		}
	}
}

func watch(t *testing.T, c *cluster) {
	d := c.connect(t)
	expect := func(d *driver, kind, key string) reply {
		t.Helper()
		a := d.next("w")
		equal(t, mark.Unsafe+"the next change", a.Kind+" "+a.Key, kind+" "+key)
		return a
	}
	long := strings.Repeat("x", 200_000) // a few of them use up a watch's credit
	d.do(request{Op: "put", Key: "w/old"})
	d.do(request{Op: "watch", Name: "w", Key: "w/"})
	expect(d, "existing", "w/old")
	var last reply
	for i := range 8 {
		if i == 5 {
			c.mend()
		}
		d.do(request{Op: "put", Key: fmt.Sprint("w/", i), Value: long})
		last = expect(d, "written", fmt.Sprint("w/", i))
		equal(t, "the value", last.Value, long)
	}
	c.killLeader(t, "kv")
	d.do(request{Op: "delete", Key: "w/old"})
	expect(d, "deleted", "w/old")
	// A position is good in every language.
	for _, d := range []*driver{d, startDriver(t, goCommand(), settings{Addresses: []string{c.Nodes[0].ClientAddr(), c.Nodes[1].ClientAddr()}})} {
		d.do(request{Op: "watch", Name: "w", Key: "w/", After: last.Position})
		expect(d, "deleted", "w/old")
	}
}

// The client is given only the node that dies first. Workers with time enough must never see an error.
// One has so little that it does, and the history shows whether its "did not happen" was true.
func faultyHistory(t *testing.T, c *cluster) {
	leader, _ := c.roles(t, "kv")
	d := c.connect(t, leader)
	var h history.History
	var done [4]atomic.Int64
	var stop atomic.Bool
	var workers sync.WaitGroup
	finish := func() { stop.Store(true); workers.Wait() }
	defer finish()
	for w := range done {
		workers.Go(func() {
			for !stop.Load() && !t.Failed() {
				// New keys follow, because each unanswered operation makes the check of its key slower.
				operate(t, d, &h, w, done[0].Load()/8, done[w].Add(1))
			}
		})
	}
	progress := func() {
		for w := range done {
			goal := done[w].Load() + 20
			eventually.True(t, "the workers go on", func() bool { return done[w].Load() > goal || t.Failed() })
		}
	}
	for _, fault := range []struct{ begin, end func() error }{
		{func() error { leader.Process().Kill(); return nil }, func() error { return leader.Start() }},
		{func() error { return leader.Process().Signal(syscall.SIGSTOP) }, func() error { return leader.Process().Signal(syscall.SIGCONT) }},
		{func() error { return c.Cut(leader) }, func() error { return c.Heal(leader) }},
	} {
		progress()
		status, err := c.AwaitGroup(eventually.Context(t), "kv", func(*pb.GroupStatusResponse) error { return nil })
		check(t, err)
		leader, err = c.Leader(status)
		check(t, err)
		check(t, fault.begin())
		progress()
		check(t, fault.end())
		check(t, leader.WaitReady(eventually.Context(t)))
	}
	finish()
	t.Logf("%d operations", h.Len())
	h.Verify(t, "the client", eventually.Patience)
}

func operate(t *testing.T, d *driver, h *history.History, worker int, round, n int64) {
	in := history.Input{Kind: history.Kind(rand.N(4)), Key: fmt.Sprint("register", round), Value: fmt.Sprint(worker, ".", n), Expect: fmt.Sprint(worker, ".", n-1)}
	if in.Kind == history.Add {
		in.Key = fmt.Sprint("counter", round)
	}
	ops := map[history.Kind]string{history.Put: "put", history.CAS: "swap", history.Get: "get", history.Add: "add"}
	r := request{Op: ops[in.Kind], Key: in.Key, Value: in.Value, Expect: in.Expect, Number: 1}
	if worker == 0 {
		r.Timeout = []float64{0.001, 0.003, 0.01, 0.2}[n%4]
	}
	call := h.Begin(worker, in)
	a := d.begin(r)()
	if a.Code == "" {
		call.Answered(history.Output{Value: a.Value, Number: a.Number, Refused: !a.OK})
		return
	}
	if a.Happened != "no" {
		call.Unanswered()
	}
	if worker != 0 {
		t.Errorf("%s: %+v", r.Op, a)
	}
}

func (c *cluster) awaitCalls(t *testing.T, want int) {
	t.Helper()
	eventually.True(t, fmt.Sprint(want, " calls wait"), func() bool {
		a, err := c.witness.Group("desk").Query(eventually.Context(t), nil, client.ReadOptions{})
		check(t, err)
		var s desk.State
		check(t, json.Unmarshal(a.Value, &s))
		return s.Waiting.Len() == want
	})
}

func eventsAndCalls(t *testing.T, c *cluster) {
	d := c.connect(t)
	d.do(request{Op: "events", Name: "e", Group: "desk", Key: "news"})
	equal(t, "the beginning", d.do(request{Op: "next", Name: "e"}).Kind, "progress")
	d.do(toDesk("emit news 1"))
	first := d.next("e")
	equal(t, mark.Unsafe+"the first event", first.Value, `"1"`)
	answer := d.begin(toDesk("wait"))
	c.awaitCalls(t, 1)

	c.killLeader(t, "desk")
	c.mend()
	for _, text := range []string{"emit newsletter x", "emit news 2", "answer yours"} {
		d.do(toDesk(text))
	}
	equal(t, "the later answer", succeeded(t, answer()).Value, `"yours"`)
	equal(t, mark.Unsafe+"the next event", d.next("e").Value, `"2"`)
	d.do(request{Op: "events", Name: "again", Group: "desk", Key: "news", After: first.Position})
	equal(t, mark.Unsafe+"the event after a position", d.next("again").Value, `"2"`)

	answer = d.begin(toDesk("wait"))
	c.awaitCalls(t, 1)
	d.do(toDesk("refuse no"))
	equal(t, "a later refusal", answer().Code, "refused")
	impatient := toDesk("wait")
	impatient.Wait = 1
	d.fails(impatient, "given_up", "yes")
	c.awaitCalls(t, 0)
	equal(t, "a query finds no call", strings.Contains(d.do(request{Op: "query", Group: "desk"}).Value, `"Waiting":[]`), true)
}

// These are more than a session's window, and than the requests of one HTTP/2 connection.
func manyCalls(t *testing.T, c *cluster) {
	d := c.connect(t)
	var answers []func() reply
	for range 1100 {
		answers = append(answers, d.begin(toDesk("wait")))
	}
	c.awaitCalls(t, len(answers))
	d.do(toDesk("all"))
	for _, answer := range answers {
		equal(t, "the answer", succeeded(t, answer()).Value, `"done"`)
	}
}

func lock(t *testing.T, c *cluster) {
	a, b := c.connect(t), c.connect(t)
	take := request{Op: "lock", Name: "l", Key: "lock", TTL: 3600}
	try := request{Op: "trylock", Key: take.Key, TTL: take.TTL}
	first := a.do(take).Number
	equal(t, "the holder's token", b.fails(try, "conflict", "no").Index, first)
	b.fails(request{Op: "lock", Key: take.Key, TTL: take.TTL, Wait: 1}, "conflict", "no")
	granted := b.begin(take)
	c.killLeader(t, "kv")
	equal(t, mark.Unsafe+"the holder's token", b.fails(try, "conflict", "no").Index, first)
	a.do(request{Op: "unlock", Name: "l"})
	equal(t, mark.Unsafe+"the token has risen", succeeded(t, granted()).Number > first, true)

	check(t, b.close()) // which releases its lock
	a.do(take)
	a.do(request{Op: "delete", Key: take.Key})
	a.do(request{Op: "lost", Name: "l"})
	a.fails(request{Op: "unlock", Name: "l"}, "conflict", "no")
}

// On a busy computer, keep-alives can be too late for a short ttl. The holder must then be the one
// that has given up: "conflict" would mean that the group took the lock from it.
func lostLock(t *testing.T, c *cluster) {
	c.roles(t, "kv")
	living := c.connect(t)
	awaitLoss := func() {
		living.do(request{Op: "lost", Name: "kept"})
		living.fails(request{Op: "unlock", Name: "kept"}, "session_expired", "no")
	}
	eventually.WithMoreTime(t, func(factor int) error {
		dying, left, scale := c.connect(t), fmt.Sprint("left/", factor), float64(factor)
		token := living.do(request{Op: "lock", Name: "kept", Key: "kept", TTL: 3 * scale}).Number
		dying.do(request{Op: "lock", Key: left, TTL: 4 * scale})
		dying.kill()
		living.do(request{Op: "lock", Key: left, TTL: forever})
		if living.do(request{Op: "get", Key: "kept"}).Number != token {
			awaitLoss()
			return errors.New("the lock that is kept alive has not outlasted its ttl")
		}
		return nil
	})
	c.cutOff()
	awaitLoss()
}

// A client replaces a session that has made room for another, but never for a command that may have been executed in it.
func evictedSession(t *testing.T, c *cluster) {
	spec := &pb.GroupSpec{Name: "small", Engine: c.engine, Machine: "builtin:kv", Replicas: 3, Limits: &pb.Limits{Sessions: 1}}
	_, err := c.Nodes[0].RPC().CreateGroup(eventually.Context(t), &pb.CreateGroupRequest{Spec: spec})
	check(t, err)
	c.roles(t, spec.Name)
	d, store := c.connect(t), c.witness.Group(spec.Name).KV()
	add := request{Op: "add", Group: spec.Name, Key: "counted once", Number: 1}
	evict := func() {
		_, err := store.Put(eventually.Context(t), "another", nil, 0)
		check(t, err)
	}
	d.do(add)
	evict()
	equal(t, mark.Unsafe+"the sum", d.do(add).Number, 2)

	c.mute(add.Key)
	answer := d.begin(add)
	eventually.True(t, "the command is executed", func() bool {
		item, _, _, err := store.Get(eventually.Context(t), add.Key, client.ReadOptions{})
		return err == nil && string(item.Value) != "2"
	})
	evict()
	c.mend()
	a := answer()
	equal(t, "the error", a.Code+" "+a.Happened, "session_expired maybe")
}
