package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/page"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// Server serves one client port.
//
// Invariants: Close ends every goroutine that New or Serve started. Before Close waits for
// anything, it ends the context "stopping".
type Server struct {
	cfg          Config
	svc          service.Service
	metrics      *metrics
	callers      callers
	places       *places
	pools        pools
	refusals     *refusals
	guard        *guard
	rpc          map[string]http.Handler // handlers by path prefix, such as "/pkg.Service/"
	routes       []route
	rpcErr       *connect.ErrorWriter
	http         *http.Server
	direct       *directServer
	machineKinds machineKindCache
	page         *page.Page
	auditLog     *auditLog              // may be nil
	cluster      atomic.Pointer[string] // see clusterID

	ctx       context.Context // ends when Close has stopped waiting for running requests
	cancel    context.CancelFunc
	stopping  context.Context // ends when the server stops accepting requests
	beginStop context.CancelFunc
	loops     sync.WaitGroup // background goroutines, which end with ctx

	watchAnswers sharedAnswers
	feeds        feeds
}

// New makes a server. Call Serve to start it.
func New(c Config) (*Server, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	pools := newPools(c.BudgetBytes)
	m, err := newMetrics(c.Metrics, pools)
	if err != nil {
		return nil, fmt.Errorf("server metrics: %w", err)
	}
	s := &Server{
		cfg: c, svc: c.Service, metrics: m, pools: pools,
		guard:  newGuard(&c),
		rpcErr: connect.NewErrorWriter(),
	}
	s.refusals = newRefusals(c.Logger, m.refusals)
	s.places = newPlaces(c.ConnsMax, s.noteEvicted)
	s.callers.open = c.AdminToken == ""
	if err := s.callers.setTokens(c.AdminToken, c.ReadToken, ""); err != nil {
		return nil, err
	}
	if c.AuditFile != "" {
		if s.auditLog, err = openAuditLog(c.AuditFile, auditBytes, c.Logger); err != nil {
			return nil, err
		}
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.stopping, s.beginStop = context.WithCancel(s.ctx)
	s.page = s.newPage()
	s.rpc = s.rpcHandlers()
	s.routes = s.routeTable()
	s.direct = newDirectServer()
	s.http = s.httpServer()
	s.loops.Go(func() { _ = s.http.Serve(s.direct) }) // it ends only when it is closed
	if s.auditLog != nil {
		s.loops.Go(func() { s.auditLog.run(s.ctx) })
	}
	if s.callers.open {
		s.callers.tokenless = &tokenless{svc: s.svc, log: c.Logger}
	}
	s.followRules()
	return s, nil
}

// pingAfter is how long an HTTP/2 client may be silent before the server checks that it is alive.
const pingAfter = 30 * time.Second

func (s *Server) httpServer() *http.Server {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(true)
	p.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           s,
		Protocols:         p,
		ReadHeaderTimeout: s.cfg.HeaderTimeout,
		IdleTimeout:       s.cfg.IdleTimeout,
		MaxHeaderBytes:    32 << 10,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          1024,
			MaxReceiveBufferPerConnection: connWindow,
			MaxReceiveBufferPerStream:     streamWindow,
			WriteByteTimeout:              s.cfg.StallTimeout,
			SendPingTimeout:               min(s.cfg.IdleTimeout, pingAfter),
			PingTimeout:                   s.cfg.HeaderTimeout,
		},
		BaseContext: func(net.Listener) context.Context { return s.ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return withConnection(withConn(ctx, c), c) },
		ErrorLog:    slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
}

// Serve serves l until Close, and closes l. After Close it returns nil.
func (s *Server) Serve(l net.Listener) error {
	l = &placedListener{Listener: l, ctx: s.ctx, places: s.places}
	if s.cfg.TLS != nil {
		t := s.cfg.TLS.Clone()
		t.NextProtos = []string{"h2", "http/1.1"}
		l = tls.NewListener(l, t)
	}
	err := s.http.Serve(l)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Close makes the server refuse new requests, and waits until the running ones have finished or
// ctx has ended. Then it closes every connection. It may be called again.
func (s *Server) Close(ctx context.Context) error {
	s.beginStop()
	defer context.AfterFunc(ctx, s.cancel)()
	defer func() {
		s.cancel()
		s.loops.Wait()
	}()
	s.page.Close()
	s.direct.close(ctx)
	if err := s.shutdown(ctx); err != nil {
		s.cancel()
		_ = s.http.Close() // it can fail only for a listener that Shutdown has closed already
	}
	return nil
}

// shutdown ends the connections that have no running request. Shutdown of net/http tells the HTTP/2
// connections only once that they should end. A connection that begins at that moment misses this, and
// Shutdown would wait for it until ctx ends. So s.http.Shutdown is called again every second.
func (s *Server) shutdown(ctx context.Context) error {
	for {
		second, cancel := context.WithTimeout(ctx, time.Second)
		err := s.http.Shutdown(second)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

func (s *Server) isStopping() bool { return s.stopping.Err() != nil }

var errStopping = engine.ErrStopped.Because("this node is stopping; use another node")

// ServeHTTP applies the limits, then passes the request to serveRPC or serveRoute. These
// check the sender's permission.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	prefix, isRPC := s.rpcPrefix(r.URL.Path)
	readStalls := !isRPC || !mayPause(r.URL.Path)
	sw, r := s.guardStalls(w, r, readStalls)
	status := &statusWriter{stallWriter: sw}
	defer sw.finish()
	defer s.recovered(status, r)
	if s.cfg.Trace != nil {
		if route, stream := s.tracedRoute(r, isRPC); route != "" {
			traced, ended := s.cfg.Trace(r, route, stream)
			r = traced
			defer func() { ended(cmp.Or(status.status, http.StatusOK)) }()
		}
	}
	conn := connectionOf(r.Context())
	upgraded := conn != nil && conn.upgradedBy != nil
	who := s.callers.sender(r)
	if upgraded {
		who = *conn.upgradedBy
	}
	owner := "" // clients that lack a token get one share together, however many hosts they have
	if who.caller != nil {
		owner = clientOf(who.caller, r.RemoteAddr)
	}
	t := s.newTab(conn, owner)
	defer t.close()
	from := origin.Origin{Caller: owner, Traceparent: r.Header.Get(origin.Header)}
	switch r = r.WithContext(t.in(from.In(r.Context()))); {
	case !t.begin(status, r, who, isRPC):
		s.count("none", status)
	case upgraded:
		s.serveUpgraded(status, r, who)
	case isRPC:
		s.serveRPC(status, r, prefix, who)
		s.count(rpcRoute(r.URL.Path), status)
	default:
		s.count(s.serveRoute(status, r, who), status)
	}
	if sw.buffered && r.ProtoMajor == 2 { // or else net/http waits for the client, without a timeout and outside the budget
		sw.Flush()
	}
}

// tracedRoute returns the route of a request for a group's data, and whether the request is a
// stream. For other requests the route is empty.
func (s *Server) tracedRoute(r *http.Request, isRPC bool) (route string, stream bool) {
	if isRPC {
		switch r.URL.Path {
		case pb.DiarchyProposeProcedure, pb.DiarchyQueryProcedure:
			return r.URL.Path, false
		case pb.DiarchyStreamProcedure:
			return r.URL.Path, true
		}
		return "", false
	}
	rt, _, err := s.find(r)
	if err != nil || rt == nil || rt.need.about != keyData {
		return "", false
	}
	return rt.path, r.URL.Query().Has("watch")
}

func (s *Server) count(route string, w *statusWriter) {
	s.metrics.requests.WithLabelValues(route, strconv.Itoa(cmp.Or(w.status, http.StatusOK))).Inc()
}

// The method "recovered" turns a panic into one failed request and a log line.
func (s *Server) recovered(w *statusWriter, r *http.Request) {
	v := recover()
	if v == nil {
		return
	}
	if v == http.ErrAbortHandler { //nolint:errorlint // net/http panics with this exact value
		panic(v)
	}
	s.metrics.panics.Inc()
	s.cfg.Logger.Error("client request ended in a panic", "path", r.URL.Path, "panic", fmt.Sprint(v))
	if w.wrote {
		panic(http.ErrAbortHandler)
	}
	writeError(w, engine.ErrInternal.Because("internal error; see the node's log"))
}

type statusWriter struct {
	*stallWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
	w.stallWriter.WriteHeader(status)
}

// rpcPrefix returns "/pkg.Service/" for the path "/pkg.Service/Method", if this server has
// the service.
func (s *Server) rpcPrefix(path string) (string, bool) {
	i := strings.LastIndexByte(path, '/')
	if i < 1 {
		return "", false
	}
	_, ok := s.rpc[path[:i+1]]
	return path[:i+1], ok
}

// mayPause reports whether a client may pause for any time between two messages of its
// request.
func mayPause(path string) bool {
	return path == pb.DiarchyStreamProcedure || path == pb.DiarchyWatchKeysProcedure || strings.HasPrefix(path, "/grpc.reflection.")
}

func rpcRoute(path string) string {
	if _, ok := procedures[path]; ok {
		return path
	}
	return "rpc"
}

// serveRPC serves gRPC, gRPC-Web and the connect protocol. It makes the checks that do not depend
// on the group (see the method "known"). Later, gate.go checks the sender's rights to the
// request's group.
func (s *Server) serveRPC(w *statusWriter, r *http.Request, prefix string, who sender) {
	need, known := procedures[r.URL.Path]
	var err error
	switch {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		writeError(w, errMethod(r, http.MethodPost))
		return
	case !s.rpcErr.IsSupported(r):
		writeError(w, &engine.Error{Code: pb.CodeMediaType,
			Message: "expected a content type of gRPC, gRPC-Web or application/json, got " + quote(r.Header.Get("Content-Type"))})
		return
	case !known:
		err = engine.ErrUnsupported.Because("no method %s: if the client is newer than this node, upgrade all nodes; "+
			"otherwise see docs/reference/http-api.md", quote(r.URL.Path))
	case need == public: // like the HTTP probes, for any host name
		err = s.checkCluster(r)
	default:
		if err = cmp.Or(s.checkCluster(r), s.guard.check(r)); err == nil {
			err = who.known(need)
		}
	}
	if err == nil {
		err = s.letIn(r, who)
	}
	if err == nil && r.URL.Path == pb.DiarchyVersionProcedure {
		w.Header().Set(pb.ClusterHeader, s.clusterID())
	}
	s.callRPC(w, r, prefix, who, err)
}

// callRPC passes a request on to the connect library, unless the given error refuses it.
func (s *Server) callRPC(w *statusWriter, r *http.Request, prefix string, who sender, err error) {
	call := &callInfo{sender: who, from: r.RemoteAddr, header: r.Header, out: w.stallWriter}
	t := tabOf(r.Context())
	if err == nil {
		err = t.weigh(r.Context(), weightOf(r.URL.Path, procedures[r.URL.Path]))
	}
	if err != nil {
		gate{s}.ended(call, r.URL.Path, nil, err)
		_ = s.rpcErr.Write(w, r, toConnect(err))
		return
	}
	ctx := r.Context()
	if r.URL.Path != pb.DiarchyStreamProcedure { // a Stream ends itself when rights change, after it has answered the calls in flight
		var done func()
		ctx, done = whileAllowed(ctx, who)
		defer done()
	}
	r = r.WithContext(withCallInfo(ctx, call))
	call.in = t.meterRPC(w.stallWriter, r)
	r.Body = call.in
	if r.ProtoMajor == 2 && takesSeveral(r.URL.Path) {
		body := watchPauses(call.in, t.conn, w.cut)
		defer body.end()
		r.Body = body
	}
	s.rpc[prefix].ServeHTTP(w, r)
	if !call.noted && (call.in.refusal != nil || refusedAsTooLarge(w)) {
		gate{s}.ended(call, r.URL.Path, nil, cmp.Or(call.in.refusal, error(errMessageTooLarge)))
	}
}

func errMethod(r *http.Request, allowed string) error {
	return &engine.Error{Code: pb.CodeMethodNotAllowed,
		Message: "this path does not support method " + quote(r.Method) + "; expected " + allowed}
}

// waitContext limits a wait for an event. The wait also ends when the server stops.
func (s *Server) waitContext(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, min(d, waitMax))
	unhook := context.AfterFunc(s.stopping, cancel)
	return ctx, func() { unhook(); cancel() }
}

// timeoutFor returns the timeout that a client requested, within the server's limits.
func (s *Server) timeoutFor(asked time.Duration) time.Duration {
	if asked <= 0 {
		return s.cfg.RequestTimeout
	}
	return min(asked, waitMax)
}
