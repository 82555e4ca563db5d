package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// lockRig is three real nodes in a bubble, with a key-value group. Its tests follow one another, and each
// leaves the lock "l" free.
type lockRig struct {
	*noderig.Cluster
	t     *testing.T
	ctx   context.Context
	group *client.Group
	client.KV
}

func TestLocks_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newLockRig(t, name, driver)
				r.passesInOrder()
				r.cancelledCallsLeaveNothing()
				r.lostByDeletion()
				r.lostBeforeItPassesOn()
				r.outlastsAnOutage()
				r.electionAndSessionKey()
				r.overHTTP()
				r.lostByRestore()
			})
		})
	}
}

func newLockRig(t *testing.T, name string, driver engine.Driver) *lockRig {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	r := &lockRig{Cluster: noderig.New(t), t: t, ctx: ctx}
	var addrs []string
	for _, node := range []string{"n1", "n2", "n3"} {
		addrs = append(addrs, r.Serve(framework.NodeConfig{
			Name: node, Engines: map[string]engine.Driver{name: driver}, SystemEngine: name,
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
		}, server.Config{}).Info.ClientAddr)
	}
	r.Form()
	_, err := r.Running()[0].Node.Ensure(ctx, service.GroupSpec{Name: "kv", Engine: name, Machine: "builtin:kv", Replicas: 3})
	r.is(err, nil)
	c, err := client.New(client.Config{Addresses: addrs, Dial: r.Dial})
	r.is(err, nil)
	t.Cleanup(func() { _ = c.Close() })
	r.group, r.KV = c.Group("kv"), c.Group("kv").KV()
	return r
}

func (r *lockRig) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

func (r *lockRig) lock(o client.LockOptions) *client.Lock {
	r.t.Helper()
	l, err := r.Lock(r.ctx, "l", o)
	r.is(err, nil)
	return l
}

// queue returns when a waiter is in the queue.
func (r *lockRig) queue(o client.LockOptions) <-chan *client.Lock {
	r.t.Helper()
	_, _, before, err := r.Get(r.ctx, "l", client.ReadOptions{})
	r.is(err, nil)
	got := make(chan *client.Lock, 1)
	go func() {
		l, err := r.Lock(r.ctx, "l", o)
		if err != nil {
			r.t.Errorf("a waiter: %v", err)
		}
		got <- l
	}()
	_, err = r.group.WaitAfter(r.ctx, before)
	r.is(err, nil)
	return got
}

func (r *lockRig) session(timeout time.Duration) *client.Session {
	s, err := r.group.OpenSession(client.SessionOptions{Timeout: timeout})
	r.is(err, nil)
	r.is(s.Register(r.ctx), nil)
	return s
}

func (r *lockRig) passesInOrder() {
	shared := client.LockOptions{Session: r.session(time.Hour)}
	holder := r.lock(shared)
	_, err := r.TryLock(r.ctx, "l", client.LockOptions{})
	if e, _ := errors.AsType[*client.Error](err); !errors.Is(err, client.ErrConflict) || e.Index != holder.Token() {
		r.t.Fatalf("TryLock: %v", err)
	}
	for _, waiter := range []<-chan *client.Lock{r.queue(client.LockOptions{}), r.queue(shared), r.queue(client.LockOptions{})} {
		r.is(holder.Unlock(r.ctx), nil)
		r.is(holder.Unlock(r.ctx), nil)
		r.is(holder.Context().Err(), context.Canceled)
		next := <-waiter
		for l, want := range map[*client.Lock]bool{holder: false, next: true} {
			if o, _, err := r.Txn(r.ctx, kv.Txn{If: []kv.Guard{l.Held()}}); err != nil || o.OK != want || next.Token() <= holder.Token() {
				r.t.Fatalf("token %d, then %d; the guard of %d holds: %t, %v", holder.Token(), next.Token(), l.Token(), o.OK, err)
			}
		}
		holder = next
	}
	r.is(holder.Unlock(r.ctx), nil)
}

// cancelledCallsLeaveNothing ends the context at every stage of a call, with the lock free and held. The
// timeouts are too long to clean up.
func (r *lockRig) cancelledCallsLeaveNothing() {
	s := r.session(time.Hour)
	for _, o := range []client.LockOptions{{Timeout: time.Hour}, {Session: s}} {
		for d := time.Duration(0); d < 12*time.Millisecond; d += 1500 * time.Microsecond {
			try := func() (*client.Lock, error) {
				ctx, cancel := context.WithTimeout(r.ctx, d)
				defer cancel()
				return r.Lock(ctx, "l", o)
			}
			if l, err := try(); err == nil {
				r.is(l.Unlock(r.ctx), nil)
			}
			holder, err := r.TryLock(r.ctx, "l", client.LockOptions{})
			r.is(err, nil)
			_, err = try()
			r.is(err, context.DeadlineExceeded)
			r.is(holder.Unlock(r.ctx), nil)
		}
	}
	// The request is under way when its caller leaves, and is granted later.
	heal := r.Cut([]string{"client"}, []string{"n1", "n2", "n3"})
	ctx, cancel := context.WithTimeout(r.ctx, time.Millisecond)
	defer cancel()
	_, err := r.Lock(ctx, "l", client.LockOptions{Session: s})
	r.is(err, context.DeadlineExceeded)
	heal()
	r.is(r.lock(client.LockOptions{}).Unlock(r.ctx), nil)
	r.is(r.lock(client.LockOptions{}).Unlock(r.ctx), nil)
	r.is(s.Err(), nil)
}

func (r *lockRig) awaitLoss(l *client.Lock, why ...error) {
	r.t.Helper()
	select {
	case <-l.Context().Done():
	case <-r.ctx.Done():
	}
	for _, err := range []error{context.Cause(l.Context()), l.Unlock(r.ctx)} {
		if !errors.Is(err, why[0]) {
			r.is(err, why[len(why)-1])
		}
	}
}

func (r *lockRig) lostByDeletion() {
	holder, waiter := r.lock(client.LockOptions{}), r.queue(client.LockOptions{})
	_, err := r.Delete(r.ctx, "l")
	r.is(err, nil)
	r.awaitLoss(holder, client.ErrConflict)
	r.is((<-waiter).Unlock(r.ctx), nil)
}

func (r *lockRig) lostBeforeItPassesOn() {
	holder := r.lock(client.LockOptions{Timeout: 10 * time.Second})
	held, heal := holder.Context(), r.Cut([]string{"client"}, []string{"n1", "n2", "n3"})
	<-held.Done()
	heal()
	time.Sleep(950 * time.Millisecond) // the holder has a tenth of the timeout to stop
	a, err := r.Running()[0].Node.Query(r.ctx, "kv", service.ReadQuery{Data: kv.GetQuery("l")})
	if _, found, _ := kv.DecodeItem(a.Value); !found {
		r.t.Fatalf("the lock was free before its holder stopped: %v", err)
	}
	r.awaitLoss(holder, client.ErrSessionExpired)
	r.is(r.lock(client.LockOptions{}).Unlock(r.ctx), nil)
}

// outlastsAnOutage takes the quorum away for longer than a watch and a waiter's session last.
func (r *lockRig) outlastsAnOutage() {
	holder := r.lock(client.LockOptions{Timeout: time.Hour})
	held, waiter := holder.Context(), r.queue(client.LockOptions{Timeout: 3 * time.Second})
	heal, healToo := r.Cut([]string{"n1"}, []string{"n2", "n3"}), r.Cut([]string{"n2"}, []string{"n3"})
	time.Sleep(25 * time.Second)
	heal()
	healToo()
	r.is(held.Err(), nil)
	_, err := r.Delete(r.ctx, "l")
	r.is(err, nil)
	r.awaitLoss(holder, client.ErrConflict)
	r.is((<-waiter).Unlock(r.ctx), nil)
}

func (r *lockRig) electionAndSessionKey() {
	e, s := r.Election("l"), r.session(time.Hour)
	_, err := r.PutInSession(r.ctx, s, "alive", nil)
	r.is(err, nil)
	_, err = r.PutInSession(r.ctx, r.session(0), "alive", nil)
	r.is(err, &client.Error{Code: "invalid"})
	first, err := e.Campaign(r.ctx, client.LockOptions{Value: []byte("a"), Session: s})
	r.is(err, nil)
	second, seen := r.queue(client.LockOptions{Value: []byte("b")}), ""
	for leader, err := range e.Observe(r.ctx) {
		r.is(err, nil)
		if seen += string(leader.Value); leader.Token == first.Token() {
			r.is(s.Close(r.ctx), nil)
		} else if leader.Token != 0 {
			break
		}
	}
	r.is((<-second).Unlock(r.ctx), nil)
	_, found, _, _ := r.Get(r.ctx, "alive", client.ReadOptions{})
	if leader, err := e.Leader(r.ctx); seen != "ab" || found || err != nil || leader.Token != 0 {
		r.t.Fatalf("leaders %q, then %+v, %v; the session's key exists: %t", seen, leader, err, found)
	}
}

func (r *lockRig) overHTTP() {
	const session = "000102030405060708090a0b0c0d0e0f"
	do := func(method, path, seq, want string) (location string) {
		r.t.Helper()
		req, _ := http.NewRequestWithContext(r.ctx, method, "http://"+r.Running()[1].Info.ClientAddr+"/v1/groups/kv/"+path, nil)
		if seq != "" {
			req.Header = http.Header{"Diarchy-Session": {session}, "Diarchy-Seq": {seq}}
		}
		res, err := r.HTTP.Do(req)
		r.is(err, nil)
		defer res.Body.Close()
		if body, _ := io.ReadAll(res.Body); !strings.Contains(res.Status+string(body), want) {
			r.t.Fatalf("%s %s: %s %s, want %s", method, path, res.Status, body, want)
		}
		return strings.TrimPrefix(res.Header.Get("Location"), "/v1/groups/kv/")
	}
	holder := r.lock(client.LockOptions{})
	do("PUT", "sessions/"+session, "", "204")
	do("PUT", "kv/free?hold=lock", "1", "needs a session with a timeout")
	do("GET", "kv/free", "", "404 Not Found")
	do("DELETE", "sessions/"+session, "", "204")
	do("PUT", "sessions/"+session+"?ttl=1h", "", "204")
	do("PUT", "kv/l?hold=lock", "", "needs the headers")
	do("PUT", "kv/l?hold=lock&ttl=1s", "1", "neither")
	do("PUT", "kv/l?hold", "1", "expected session")
	do("PUT", "kv/l?wait=1s", "1", "needs ?hold")
	do("PUT", "kv/l?hold=try-lock", "1", "409 Conflict")
	call := do("PUT", "kv/l?hold=lock&wait=10ms", "2", `"waiting"`)
	r.is(holder.Unlock(r.ctx), nil)
	granted, err := r.Election("l").Leader(r.ctx)
	r.is(err, nil)
	grant := fmt.Sprintf(`"revision":%d}`, granted.Token)
	do("PUT", "kv/l?hold=lock", "2", grant)
	do("GET", call, "", grant)
	do("DELETE", call, "", grant)
	do("PUT", "kv/alive?hold=session", "3", `"revision"`)
	do("DELETE", "sessions/"+session, "", "204")
	do("PUT", "kv/l?hold=lock", "2", `"session_expired"`)
	do("GET", call, "", `"session_expired"`)
	do("DELETE", call, "", `"session_expired"`)
	do("GET", "kv/l", "", "404 Not Found")
	do("GET", "kv/alive", "", "404 Not Found")
}

func (r *lockRig) lostByRestore() {
	holder, node := r.lock(client.LockOptions{Timeout: time.Hour}), r.Running()[0].Node
	var backup bytes.Buffer
	_, err := node.Backup(r.ctx, "kv", &backup)
	r.is(err, nil)
	_, err = node.Restore(r.ctx, "kv", &backup, service.RestoreOptions{})
	r.is(err, nil)
	r.awaitLoss(holder, client.ErrConflict, client.ErrSessionExpired)
	if next := r.lock(client.LockOptions{}); next.Token() <= holder.Token() {
		r.t.Fatalf("token %d after a restore, %d before", next.Token(), holder.Token())
	}
}
