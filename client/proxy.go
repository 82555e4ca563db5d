package client

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// A proxy that speaks HTTP/2 to the nodes cannot pass the upgrade of dial.go. The data path then uses the gRPC method
// Stream, on a connection of its own. Each new stream tries the upgrade first, because frames cost less.

// mayBeProxy reports whether gRPC may work where the upgrade has failed with e.
func mayBeProxy(e *Error) bool {
	if !e.answered || errors.Is(e, ErrSpeaksPlain) || errors.Is(e, ErrUnknownAuthority) || errors.Is(e, ErrUntrusted) {
		return false
	}
	switch e.Code {
	case pb.CodeUnauthenticated, pb.CodeRateLimited, pb.CodeOtherCluster, pb.CodeSuperseded: // a node would say it again
		return false
	}
	return true
}

// hasLostRoute reports whether a proxy that has led to a node now knows no such service, as an ingress may while it
// starts or has no ready backend. A node that lacks a method says so in the status's details.
func (n *node) hasLostRoute(res *http.Response) bool {
	const unimplemented = "12"
	isUnknown := res.StatusCode == http.StatusNotFound ||
		res.Header.Get("Grpc-Status") == unimplemented && res.Header.Get("Grpc-Status-Details-Bin") == ""
	return isUnknown && n.configured && n.worked.Load()
}

func noRoute(addr string) *Error {
	return &Error{Code: pb.CodeUnavailable, Message: "the proxy at " + addr + " has no route for gRPC calls to a node", cause: ErrBadGateway}
}

// proxyConn is the HTTP/2 connection for one call of Stream.
type proxyConn struct {
	*http.ClientConn
	node   *node
	header http.Header
	heard  *atomic.Uint64
	status atomic.Int32 // of the response; 0 without one
}

// sentPart is how much of a long message the proxy must take, to count as a sign of life.
const sentPart = 64 << 10

// Do implements connect.HTTPClient. Only the call's own bytes show that the node is alive.
func (p *proxyConn) Do(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	maps.Copy(r.Header, p.header)
	r.Body = &heardBody{ReadCloser: r.Body, heard: p.heard, part: sentPart}
	res, err := p.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if p.node.hasLostRoute(res) {
		res.Body.Close()
		return nil, noRoute(p.node.addr)
	}
	p.status.Store(int32(res.StatusCode))
	res.Body = &heardBody{ReadCloser: res.Body, heard: p.heard, part: 1}
	return res, nil
}

// heardBody counts each time that "part" more bytes were read.
type heardBody struct {
	io.ReadCloser
	heard           *atomic.Uint64
	part, uncounted int
}

func (b *heardBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.uncounted += n
	if b.uncounted >= b.part {
		b.uncounted = 0
		b.heard.Add(1)
	}
	return n, err
}

// dialProxy opens the data path after the upgrade has failed with "refusal". ctx limits the attempt, and "life" the path.
func (s *stream) dialProxy(ctx, life context.Context, header http.Header, refusal *Error) (dataPath, *Error) {
	p := &proxyConn{node: s.n, header: header, heard: &s.heard}
	path, err := p.open(ctx, life)
	if err == nil {
		s.n.proxied.Store(true)
		return path, nil
	}
	e, status := fromConnect(err), p.status.Load()
	switch {
	case ctx.Err() != nil:
		e = noAnswer(s.n.addr, ctx.Err())
	case errors.Is(e, ErrBadGateway):
	case status == http.StatusOK && e.Happened == No && e.Code != pb.CodeUnsupported: // a node's refusal
	case status >= http.StatusInternalServerError, status != 0 && connect.CodeOf(err) == connect.CodeUnavailable,
		refusal.Code == pb.CodeInvalid, s.n.proxied.Load(): // there is a proxy, and its next node may work
		e = unavailable(err)
	default:
		return dataPath{}, refusal
	}
	e.answered = true
	return dataPath{}, e
}

// open returns when a node has answered a ping, so that a failure leaves no command in doubt.
func (p *proxyConn) open(ctx, life context.Context) (_ dataPath, err error) {
	n := p.node
	scheme, _, _ := strings.Cut(n.base, ":")
	if p.ClientConn, err = n.transport.NewClientConn(ctx, scheme, n.addr); err != nil {
		return dataPath{}, err
	}
	defer context.AfterFunc(ctx, func() { p.Close() })()
	call, err := pb.NewDiarchyClient(p, n.base, connect.WithGRPC(), connect.WithReadMaxBytes(messageBytesMax)).Stream(life)
	if err == nil {
		_ = call.Send(&pb.StreamRequest{}) // Receive tells why it has failed
		_, err = call.Receive()
	}
	if err != nil {
		p.Close()
		return dataPath{}, err
	}
	named := call.ResponseHeader()
	return dataPath{transport: grpcTransport{call, p}, cluster: named.Get(pb.ClusterHeader), incarnation: named.Get(pb.IncarnationHeader)}, nil
}
