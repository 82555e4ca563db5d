package server

import (
	"context"
	"encoding/base64"
	"net"
	"net/http"
	"net/netip"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// tokenOf returns a request's token. If fromBrowser is true, the token came as a password
// (HTTP Basic). A browser sends that password also with requests that other web pages make
// to this node. So a password grants at most read access.
func tokenOf(h http.Header) (token string, fromBrowser, ok bool) {
	if t := h.Get("X-Diarchy-Token"); t != "" {
		return t, false, true
	}
	scheme, t, _ := strings.Cut(h.Get("Authorization"), " ")
	t = strings.TrimSpace(t)
	switch {
	case strings.EqualFold(scheme, "Bearer"):
		return t, false, t != ""
	case strings.EqualFold(scheme, "Basic"):
		b, err := base64.StdEncoding.DecodeString(t)
		_, password, _ := strings.Cut(string(b), ":")
		return password, true, err == nil && password != ""
	}
	return "", false, false
}

var errUnauthenticated = &engine.Error{Code: pb.CodeUnauthenticated,
	Message: "a valid token is needed: send 'Authorization: Bearer TOKEN'"}

// errRulesUnknown has a code with which the clients of every release go to another node.
var errRulesUnknown = engine.ErrStopped.Because("this node has not received the cluster's current access rules yet, " +
	"and does not know this token or certificate: retry, or use another node")

// errTokenSuspended has the same code, because the token may be valid again in a moment.
var errTokenSuspended = engine.ErrStopped.Because("this token is missing from the node's token file, which may be half written: " +
	"retry, or use another node")

// needsTokenFile has no colon, so that a probe shows all of it.
const needsTokenFile = "this node serves no clients, because the cluster has access rules and the node has no token; " +
	"set client.token_file, and restart it"

var (
	errNeedsTokenFile = engine.ErrStopped.Because(needsTokenFile)
	errNoCatalogue    = engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it knows neither the groups nor the access rules")
)

// guard refuses requests that a browser may have sent for a page of another site.
type guard struct {
	origin *http.CrossOriginProtection
	open   bool
	hosts  map[string]bool
}

func newGuard(c *Config) *guard {
	g := &guard{origin: http.NewCrossOriginProtection(), open: c.AdminToken == "", hosts: map[string]bool{}}
	for _, h := range c.Hosts {
		g.hosts[strings.ToLower(h)] = true
	}
	return g
}

func (g *guard) check(r *http.Request) error {
	if g.open && !g.hostIsOurs(r) {
		return &engine.Error{Code: pb.CodeCrossOrigin, Message: "this node accepts requests for an IP address, localhost or one of its configured host names, not for " + quote(r.Host)}
	}
	if err := g.origin.Check(r); err != nil {
		return &engine.Error{Code: pb.CodeCrossOrigin, Message: "this request came from a page of another origin: " + err.Error()}
	}
	if r.Method == http.MethodPost && foreignFormType(r.Header.Get("Content-Type")) && hasBody(r) {
		return &engine.Error{Code: pb.CodeMediaType, Message: "send 'Content-Type: application/octet-stream' (or application/json for calls): a page of another site could also send a POST of type " +
			quote(r.Header.Get("Content-Type"))}
	}
	return nil
}

func hasBody(r *http.Request) bool { return r.ContentLength != 0 }

// foreignFormType reports whether a web page can make a browser send this content type to other
// sites without a CORS preflight request.
func foreignFormType(contentType string) bool {
	kind, _, _ := strings.Cut(contentType, ";")
	switch strings.ToLower(strings.TrimSpace(kind)) {
	case "", "application/x-www-form-urlencoded", "multipart/form-data", "text/plain":
		return true
	}
	return false
}

// hostIsOurs protects against DNS rebinding, in which an attacker's domain name resolves to
// 127.0.0.1. It returns false if a request over loopback has a host name that does not
// belong to this node.
func (g *guard) hostIsOurs(r *http.Request) bool {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if local == nil {
		return true
	}
	if ap, err := netip.ParseAddrPort(local.String()); err != nil || !ap.Addr().Unmap().IsLoopback() {
		return true
	}
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	host = strings.ToLower(strings.Trim(host, "[]"))
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return host == "" || loopback.Host(host) || g.hosts[host]
}

// callInfo is what ServeHTTP passes on to a gRPC method: the request's sender, client
// address and response writer.
type callInfo struct {
	sender
	from    string
	header  http.Header // of the request
	in      *meteredBody
	out     *stallWriter
	allowed bool // the call has passed gate.check
	noted   bool // gate.ended has seen the call
}

type callInfoKey struct{}

func withCallInfo(ctx context.Context, d *callInfo) context.Context {
	return context.WithValue(ctx, callInfoKey{}, d)
}

// callInfoFrom returns the callInfo in ctx. Without one it returns the zero value, whose
// sender has no rights.
func callInfoFrom(ctx context.Context) *callInfo {
	if d, ok := ctx.Value(callInfoKey{}).(*callInfo); ok {
		return d
	}
	return &callInfo{}
}
