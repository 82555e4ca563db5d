package server

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// pools divide Config.BudgetBytes, the memory for all requests and answers (docs/reference/limits.md). A
// request takes from them in the order of the fields. It waits for bytes only while it holds none of
// that pool that depend on the wait, so requests cannot wait for each other in a circle.
//
// The pools count each byte once, but it is in memory several times: as it travels, decoded, in the
// log, and as garbage. So together they are much smaller than the budget.
type pools struct {
	open     *budget.Pool // counts the HTTP requests that are being served
	waiting  *budget.Pool // counts, in place of "open", those that wait for events or calls
	upkeep   *budget.Pool // counts the upkeep of sessions for which "open" has no room
	requests *budget.Pool // bytes of requests, from before they are read until they are executed
	answers  *budget.Pool // bytes of answers, from before they are made until they are sent
	spare    *budget.Pool // bytes by which the results of commands were longer than expected
}

const (
	budgetBytesMax = 1 << 30
	// allowanceBytes and allowanceOpen are what each connection may hold even of a full pool.
	allowanceBytes = 64 << 10
	allowanceOpen  = 4
	// openBytes is the budget for one open request: its goroutines, headers and buffers.
	openBytes = 64 << 10
	// openMin keeps room for a report beside the watches of a few clients, however small the budget is.
	openMin = 1024
)

// defaultBudget is a quarter of the memory that the process may use.
func defaultBudget() int {
	if limit := memlimit.Bytes(); limit > 0 {
		return int(min(limit/4, budgetBytesMax))
	}
	return budgetBytesMax
}

func newPools(bytes int) pools {
	return pools{
		open:     budget.New(max(bytes/openBytes, openMin), allowanceOpen),
		waiting:  budget.New(max(bytes/openBytes, openMin), allowanceOpen),
		upkeep:   budget.New(openMin, allowanceOpen),
		requests: budget.New(bytes/8, allowanceBytes),
		answers:  budget.New(bytes/8, allowanceBytes),
		spare:    budget.New(bytes/4, allowanceBytes),
	}
}

const aboutBudget = "its budget for requests and answers is a quarter of its memory limit (GOMEMLIMIT), at most 1 GiB"

var (
	errNoRoom      = engine.ErrBusy.Because("this node has no room for the request now, and did nothing: send fewer at once; " + aboutBudget)
	errTooManyWait = engine.ErrBusy.Because("this node has too many requests of this client that wait for events or calls: end some, or use another node; " + aboutBudget)
	errTooMany     = engine.ErrBusy.Because("this node has too many open requests of this client: end some, or use another node; " + aboutBudget)
)

// connection is what the budget knows of one connection.
type connection struct {
	id uint64
	// upgradedBy is the sender of the request that began a connection of direct.go; otherwise nil.
	upgradedBy *sender
	// group is the group of its newest message. The next one counts for the same group until it is decoded.
	group atomic.Pointer[string]
	// expected is the room that an answer of each kind gets, from the newest answers; 0 before the first.
	expected [callKinds]atomic.Int64
	// unread counts its requests whose bodies wait (window.go).
	unread atomic.Int32
	// refusals counts the requests that tab.begin is refusing.
	refusals atomic.Int32
}

var connections atomic.Uint64

func newConnection() *connection { return &connection{id: connections.Add(1)} }

type connectionKey struct{}

func withConnection(ctx context.Context, from net.Conn) context.Context {
	c := newConnection()
	if upgraded, ok := from.(*directConn); ok {
		c.upgradedBy = &upgraded.who
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

func connectionOf(ctx context.Context) *connection {
	c, _ := ctx.Value(connectionKey{}).(*connection)
	return c
}

// A tab has the leases of one HTTP request or one stream.
type tab struct {
	s      *Server
	conn   *connection
	owner  string
	client uint64 // the owner, or its stream, as service.Command.Client
	// upkeep is set by the method "begin".
	upkeep upkeep
	// ping, if set, is called now and then during a wait, to show the client that the node is alive.
	ping func()

	// These belong to the request's goroutine; for a stream, "request" to the one that receives.
	open, weight    *budget.Lease
	request         *budget.Lease
	answer, surplus *budget.Lease
}

type tabKey struct{}

func (s *Server) newTab(conn *connection, owner string) *tab {
	if conn == nil { // the tab has the connection to itself, or the server is used as an http.Handler
		conn = newConnection()
	}
	return &tab{s: s, conn: conn, owner: owner, client: uint64(service.OwnerOf(owner))}
}

func (t *tab) in(ctx context.Context) context.Context { return context.WithValue(ctx, tabKey{}, t) }

// tabOf returns the tab of a request or a stream.
func tabOf(ctx context.Context) *tab { return ctx.Value(tabKey{}).(*tab) }

// weightOf returns for how many further open requests a route or a gRPC method counts. Reports on
// the cluster are made whole before they are sent, and backups in large pieces.
func weightOf(path string, n need) int {
	switch {
	case path == "/events", path == tailPath, path == pb.DiarchyTailProcedure: // they last, and have limits of their own
		return 0
	case n == need{reader, clusterData}, path == "/v1/debug", path == programsPath && n == need{reader, groupData}: // the list of programs asks every node
		return 256
	case n == need{reader, groupData}, n == need{reader, groupHistory}: // backups and checksums
		return 8
	}
	return 0
}

// forwardedTailWeight is for the bytes that are on their way from the node with the replica.
const forwardedTailWeight = 16

// refusalsMax limits the refusals that wait to be sent on one connection.
const refusalsMax = 16

// begin admits an HTTP request, or answers it with a refusal. It cannot wait, because a request that waited
// would be open too.
func (t *tab) begin(w *statusWriter, r *http.Request, who sender, isRPC bool) bool {
	t.upkeep = upkeepOf(r)
	if t.open = t.s.pools.open.Try(t.holder(""), 1); t.open == nil && t.upkeep != noUpkeep {
		t.open = t.s.pools.upkeep.Try(t.holder(""), 1)
	}
	if t.open != nil {
		return true
	}
	t.s.refusals.note(who, r.RemoteAddr, "request", errTooMany)
	defer t.conn.refusals.Add(-1)
	if t.conn.refusals.Add(1) > refusalsMax {
		panic(http.ErrAbortHandler) // resets the HTTP/2 stream, which does not wait for the client
	}
	if isRPC && t.s.rpcErr.IsSupported(r) {
		_ = t.s.rpcErr.Write(w, r, toConnect(errTooMany))
	} else {
		writeFailure(w, r, errTooMany)
	}
	w.Flush()
	return false
}

// weigh makes a request count for further open requests, in place of an earlier weight.
func (t *tab) weigh(ctx context.Context, weight int) error {
	if weight == 0 {
		return nil
	}
	t.weight.Release()
	t.weight = t.s.pools.open.Ask(t.holder(""), weight, weight)
	return t.awaitBriefly(ctx, t.weight)
}

// park is for a request that may wait for a long time. It gives back all that commands and keep-alives need,
// and counts the request as waiting instead.
func (t *tab) park() error {
	waiting := t.s.pools.waiting.Try(t.holder(""), 1)
	if waiting == nil {
		return errTooManyWait
	}
	t.close()
	t.open = waiting
	return nil
}

func (t *tab) close() {
	t.forgetAnswer()
	t.request.Release()
	t.weight.Release()
	t.open.Release()
}

func (t *tab) holder(group string) budget.Holder {
	return budget.Holder{Conn: t.conn.id, Owner: t.owner, Group: group}
}

// pingEvery is well below the silence after which the Go client gives a node up.
const pingEvery = 100 * time.Millisecond

// await waits until a lease is granted. It asks the function "giveUp", if that is set, at once and then
// now and then. After an error the lease is released.
func (t *tab) await(ctx context.Context, l *budget.Lease, giveUp func() error) (err error) {
	if l.Ready() == nil {
		return nil
	}
	t.s.metrics.waits.Inc()
	var tick <-chan time.Time
	if t.ping != nil {
		tick = time.Tick(pingEvery)
	}
	for {
		if giveUp != nil {
			err = giveUp()
		}
		if err != nil {
			l.Release()
			return err
		}
		select {
		case <-l.Ready():
			return nil
		case <-tick:
			t.ping()
		case <-ctx.Done():
			err, giveUp = errNoRoom, nil
		case <-t.s.stopping.Done():
			err, giveUp = errStopping, nil
		}
	}
}

// awaitBriefly is await for at most RequestTimeout, for requests that have no timeout of their own.
func (t *tab) awaitBriefly(ctx context.Context, l *budget.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, t.s.cfg.RequestTimeout)
	defer cancel()
	return t.await(ctx, l, nil)
}
