package server

import (
	"net/http"
	"net/http/pprof"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/page"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/protobuf/proto"
)

// Headers of the plain HTTP routes.
const (
	headerIndex    = "Diarchy-Index"
	headerHistory  = "Diarchy-History"
	headerRevision = "Diarchy-Revision"
	headerExpires  = "Diarchy-Expires"
	headerAge      = "Diarchy-Age"
	headerKey      = "Idempotency-Key"
	headerKeyed    = "Diarchy-Idempotent"
	headerRepeated = "Diarchy-Duplicate"
	headerSession  = "Diarchy-Session"
	headerSeq      = "Diarchy-Seq"
	headerAcked    = "Diarchy-Acked"

	headerLastEvent = "Last-Event-ID"
)

// The paths that have streams.
const (
	tailPath   = "/v1/groups/{group}/tail"
	eventsPath = "/v1/groups/{group}/events"
	listPath   = "/v1/groups/{group}/kv"
)

// A route is one plain HTTP endpoint. In path, {name} matches one segment and a final
// {name...} matches the rest of the path.
type route struct {
	method, path string
	need         need
	// params are the allowed query parameters. A request with any other parameter is refused,
	// because a misspelt ?cas must not turn into an unconditional write.
	params string
	serve  func(w http.ResponseWriter, r *request) error
}

// routeTable lists all plain HTTP endpoints; docs/reference/http-api.md and openapi_routes.go describe them.
func (s *Server) routeTable() []route {
	table := []route{
		{"GET", "/", need{reader, clusterData}, "group filter page path from explain", s.getPage},
		{"GET", "/events", need{reader, clusterData}, "group filter page path from", s.getEvents},
		{"GET", keysPath, need{reader, keyData}, "prefix after key download", s.getKeysPage},
		{"GET", "/page.css", public, "v", asset(page.ServeStyle)},
		{"GET", "/page.js", public, "v", asset(page.ServeScript)},
		{"GET", "/healthz", public, "", s.healthz},
		{"GET", "/readyz", public, "", s.readyz(service.ForAll)},
		{"GET", "/readyz/clients", public, "", s.readyz(service.ForClients)},
		{"GET", "/readyz/restart", public, "", s.readyz(service.ForRestart)},
		{"GET", "/readyz/terminate", public, "", s.readyz(service.ForTermination)},
		{"GET", openAPIPath, need{reader, noData}, "", s.getOpenAPI},
		{"GET", "/v1/health", need{reader, clusterData}, "timeout", s.getHealth},
		{"GET", "/v1/status", need{reader, clusterData}, "", s.getStatus},
		{"GET", "/v1/debug", need{admin, clusterData}, "seconds node_id", s.getDebug},
		{"GET", "/v1/nodes", need{reader, clusterData}, "", s.getNodes},
		{"GET", "/v1/groups", need{reader, clusterData}, "", s.getGroups},
		{"GET", "/v1/groups/{group}", need{reader, groupStatus}, "local", s.getGroup},
		{"GET", "/v1/groups/{group}/checksum", need{reader, groupData}, "", s.getChecksum},
		{"GET", statePath, need{reader, groupData}, "path from limit timeout", s.getState},
		{"GET", selectPath, need{reader, groupData}, "sql limit consistency timeout", s.getSelect},
		{"GET", activityPath, need{reader, groupData}, "brief output after timeout", s.getActivity},
		{"GET", tailPath, need{reader, groupHistory}, "from", s.getTail},
		{"GET", eventsPath, need{reader, topicData}, "topic prefix after", s.getGroupEvents},
		{"GET", consumersRoute, need{reader, groupData}, "timeout", s.getConsumers},
		{"PUT", consumerRoute, need{admin, groupData}, "topic prefix timeout", s.onConsumer(service.ConsumerCreate)},
		{"DELETE", consumerRoute, need{admin, groupData}, "timeout", s.onConsumer(service.ConsumerDelete)},
		{"POST", skipRoute, need{admin, groupData}, "through timeout", s.onConsumer(service.ConsumerSkip)},
		{"POST", fetchRoute, toConsume, "wait after max_events max_bytes process lease turn lease_only", s.postFetch},
		{"POST", ackRoute, toConsume, "through turn timeout", s.onConsumer(service.ConsumerAck)},
		{"POST", releaseRoute, toConsume, "turn timeout", s.onConsumer(service.ConsumerRelease)},
		{"POST", resumeRoute, toConsume, "last_event timeout", s.onConsumer(service.ConsumerResume)},
		{"GET", "/v1/groups/{group}/snapshot", need{reader, groupHistory}, "consistency", s.getSnapshot},
		{"PUT", "/v1/groups/{group}/snapshot", need{admin, groupData}, "any_version from_group accept_loss access inherit_access", s.putSnapshot},
		{"POST", playPath, need{admin, clusterData}, "until", s.postPlay},
		{"GET", programsPath, need{reader, groupData}, "", s.onPrograms(listPrograms)},
		{"POST", programsPath, need{admin, groupData}, "", s.onPrograms(postProgram)},
		{"GET", programsPath + "/{machine}", need{reader, groupData}, "", s.onPrograms(getProgram)},
		{"PUT", programsPath + "/{machine}", need{admin, groupData}, "source", s.copyProgram},
		{"PUT", "/v1/groups/{group}/switch", need{admin, groupData}, "dry_run wait timeout", s.putSwitch},
		{"DELETE", "/v1/groups/{group}/switch", need{admin, groupData}, "timeout", s.deleteSwitch},
		{"PUT", sessionRoute, need{writer, groupStatus}, "ordered ttl timeout", s.putSession},
		{"DELETE", sessionRoute, need{writer, groupStatus}, "timeout", s.onSession(s.closeSession)},
		{"POST", keepAliveRoute, need{writer, groupStatus}, "timeout", s.onSession(s.keepAlive)},
		{"GET", callRoute, need{writer, groupStatus}, "wait", s.getCall},
		{"DELETE", callRoute, need{writer, groupStatus}, "timeout", s.deleteCall},
		{"POST", "/v1/groups/{group}/propose", need{writer, keyData}, "wait timeout no_forward", s.postPropose},
		{"POST", "/v1/groups/{group}/query", need{reader, keyData}, "consistency timeout no_forward", s.postQuery},
		{"GET", listPath, need{reader, keyData}, "prefix after limit keys_only consistency index changed wait timeout no_forward watch from", s.listKeys},
		{"POST", "/v1/groups/{group}/kv", need{writer, keyData}, "timeout no_forward", s.postTxn},
		{"DELETE", "/v1/groups/{group}/kv", need{writer, keyData}, "prefix all limit timeout no_forward", s.deleteKeys},
		{"GET", "/v1/groups/{group}/kv/{key...}", need{reader, keyData}, "consistency index changed wait timeout no_forward", s.getKey},
		{"PUT", "/v1/groups/{group}/kv/{key...}", need{writer, keyData}, "cas ttl hold wait timeout no_forward", s.putKey},
		{"DELETE", "/v1/groups/{group}/kv/{key...}", need{writer, keyData}, "cas timeout no_forward", s.deleteKey},
		{"GET", directPath, need{reader, noData}, "", s.getDirect},
	}
	if s.cfg.Gatherer != nil {
		h := promhttp.HandlerFor(s.cfg.Gatherer, promhttp.HandlerOpts{})
		table = append(table, route{"GET", "/metrics", need{reader, clusterData}, "name[]", plain(h.ServeHTTP)})
	}
	if s.cfg.Pprof {
		table = append(table,
			route{"GET", "/debug/pprof/cmdline", need{admin, clusterData}, "debug seconds gc", plain(pprof.Cmdline)},
			route{"GET", "/debug/pprof/profile", need{admin, clusterData}, "debug seconds gc", plain(pprof.Profile)},
			route{"GET", "/debug/pprof/trace", need{admin, clusterData}, "debug seconds gc", plain(pprof.Trace)},
			route{"GET", "/debug/pprof/{name...}", need{admin, clusterData}, "debug seconds gc", plain(pprof.Index)})
	}
	return table
}

func plain(f http.HandlerFunc) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		f(w, r.Request)
		return nil
	}
}

// request is an HTTP request with its parsed path and query.
type request struct {
	*http.Request
	vars
	query url.Values
	who   sender
	out   *stallWriter
	// A handler may set "audited" to what was asked for, for the audit log.
	audited proto.Message
}

// vars are the values of {group}, {session}, {call}, {consumer}, {machine} and {key} in a route's path.
type vars struct{ group, session, call, consumer, machine, key string }

func (v *vars) set(name, value string) {
	switch name {
	case "group":
		v.group = value
	case "session":
		v.session = value
	case "call":
		v.call = value
	case "consumer":
		v.consumer = value
	case "machine":
		v.machine = value
	case "key":
		v.key = value
	}
}

// serveRoute serves a plain HTTP request and returns its route, for the metrics.
func (s *Server) serveRoute(w *statusWriter, r *http.Request, who sender) string {
	rt, v, err := s.find(r)
	name := "none"
	if rt != nil {
		name = rt.path
	}
	if err == nil {
		err = s.serveFound(w, r, rt, v, who)
	}
	if err == nil {
		return name
	}
	if w.wrote {
		// The status has been sent already. Only a broken connection can still tell the client
		// that the body is incomplete.
		s.count(name, w)
		panic(http.ErrAbortHandler)
	}
	if rt != nil && (rt.path == "/" || rt.path == keysPath) && refusePage(w, r, err) {
		return name
	}
	if engine.AsError(err).Code == pb.CodeMethodNotAllowed {
		w.Header().Set("Allow", s.allowed(r))
	}
	writeFailure(w, r, err)
	return name
}

// serveFound serves a request for a route, and notes how it ends.
func (s *Server) serveFound(w *statusWriter, r *http.Request, rt *route, v vars, who sender) error {
	if err := s.checkCluster(r); err != nil {
		return err
	}
	if rt.need == public {
		who = sender{}
	}
	err := s.checkRoute(r, rt, v, who)
	allowed := err == nil
	req := &request{Request: r, vars: v, who: who, out: w.stallWriter}
	if allowed {
		err = s.serveAs(w, req, rt)
	}
	if err != nil {
		s.refusals.note(who, r.RemoteAddr, rt.method+" "+rt.path, err)
	}
	if rt.need.permission == admin && (rt.method != http.MethodGet || reasonOf(err) != "") || rt.path == resumeRoute {
		s.audit(who, allowed, r.RemoteAddr, r.Method+" "+r.URL.Path, req.audited, err)
	}
	return err
}

// checkRoute checks the sender's rights to a route.
func (s *Server) checkRoute(r *http.Request, rt *route, v vars, who sender) error {
	if rt.need == public {
		return nil
	}
	if err := s.guard.check(r); err != nil {
		return err
	}
	if _, err := who.check(rt.need, v.group); err != nil {
		return err
	}
	if rt.need == toConsume {
		if err := who.checkConsumer(v.group, v.consumer); err != nil {
			return err
		}
	}
	return s.letIn(r, who)
}

// serveAs serves a request that has passed checkRoute.
func (s *Server) serveAs(w *statusWriter, r *request, rt *route) (err error) {
	if r.query, err = rt.parse(r.URL.RawQuery); err != nil {
		return err
	}
	if err := s.refuseKeyOfRoute(r, rt); err != nil {
		return err
	}
	ctx, done := whileAllowed(r.Context(), r.who)
	defer done()
	if r.who.ended() != nil {
		r.Request = r.WithContext(ctx)
	}
	if err := tabOf(ctx).weigh(ctx, weightOf(rt.path, rt.need)); err != nil {
		return err
	}
	return r.who.errorFor(r.group, rt.serve(w, r))
}

func (rt *route) parse(raw string) (url.Values, error) {
	q, err := url.ParseQuery(raw)
	if err != nil {
		return nil, engine.ErrInvalid.Because("the query string is malformed: %s", err)
	}
	known := strings.Fields(rt.params)
	for name := range q {
		if !slices.Contains(known, name) {
			return nil, engine.ErrInvalid.Because("unknown parameter %s; this path supports: %s", quote(name), strings.Join(known, ", "))
		}
	}
	return q, nil
}

// find returns the first matching route. It matches the escaped path segment by segment,
// and unescapes the segments afterwards. So a key may contain any byte, whereas
// http.ServeMux would change keys that contain "//" or "..".
func (s *Server) find(r *http.Request) (*route, vars, error) {
	escaped := r.URL.EscapedPath()
	for i := range s.routes {
		rt := &s.routes[i]
		if rt.method == r.Method || rt.method == http.MethodGet && r.Method == http.MethodHead {
			if v, ok := match(rt.path, escaped); ok {
				return rt, v, nil
			}
		}
	}
	if allowed := s.allowed(r); allowed != "" {
		return nil, vars{}, errMethod(r, allowed)
	}
	return nil, vars{}, &engine.Error{Code: pb.CodeNotFound, Message: "no such path: " + quote(r.URL.Path) + "; see docs/reference/http-api.md"}
}

func (s *Server) allowed(r *http.Request) string {
	var out []string
	for i := range s.routes {
		if _, ok := match(s.routes[i].path, r.URL.EscapedPath()); ok && !slices.Contains(out, s.routes[i].method) {
			out = append(out, s.routes[i].method)
		}
	}
	return strings.Join(out, ", ")
}

// match compares an escaped path with a route's path, and unescapes the values.
func match(pattern, path string) (v vars, ok bool) {
	for {
		literal, variable, hasVar := strings.Cut(pattern, "{")
		if !hasVar {
			return v, path == literal
		}
		got, ok := strings.CutPrefix(path, literal)
		if !ok {
			return vars{}, false
		}
		variable, pattern, _ = strings.Cut(variable, "}")
		name, rest := strings.CutSuffix(variable, "...")
		path = ""
		if i := strings.IndexByte(got, '/'); i >= 0 && !rest {
			got, path = got[:i], got[i:]
		}
		value, err := url.PathUnescape(got)
		if err != nil || value == "" && !rest {
			return vars{}, false
		}
		v.set(name, value)
	}
}

// flag parses ?name, ?name=1 and ?name=true.
func (r *request) flag(name string) (bool, error) {
	if !r.query.Has(name) {
		return false, nil
	}
	switch v := r.query.Get(name); v {
	case "", "1", "true":
		return true, nil
	case "0", "false":
		return false, nil
	default:
		return false, engine.ErrInvalid.Because("?%s=%s: expected true or false", name, quote(v))
	}
}

// duration parses ?name=30s; it is zero if the parameter is missing.
func (r *request) duration(name string) (time.Duration, error) {
	v := r.query.Get(name)
	if v == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(v)
	if err != nil || d <= 0 {
		return 0, engine.ErrInvalid.Because("?%s=%s: expected a duration above zero such as 30s or 5m", name, quote(v))
	}
	return d, nil
}
