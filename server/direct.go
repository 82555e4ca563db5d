package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/frames"
)

// The Go client sends commands and queries over a separate connection, because that takes less
// than half of the CPU time of net/http (docs/internals/adr/0003-client-stream.md). It needs no port of its
// own: it starts on the client port as an HTTP/1.1 request with "Upgrade: diarchy-grpc", which
// goes through the same checks as any other request. Then the connection carries frames
// (frames.go). If the client is older and does not know them, the connection goes back to the HTTP
// server, for the gRPC method Stream.
const (
	directPath     = "/v1/stream"
	directProtocol = "diarchy-grpc"
)

// directServer is the server for frames, and the listener for the upgraded connections that carry gRPC.
type directServer struct {
	frames *framesServer
	conns  chan net.Conn
	done   chan struct{}
	once   sync.Once
}

func newDirectServer() *directServer {
	return &directServer{frames: newFramesServer(), conns: make(chan net.Conn), done: make(chan struct{})}
}

// Accept, Close and Addr implement net.Listener, so that the HTTP server accepts
// connections from getDirect.
func (d *directServer) Accept() (net.Conn, error) {
	select {
	case c := <-d.conns:
		return c, nil
	case <-d.done:
		return nil, net.ErrClosed
	}
}

func (d *directServer) Close() error {
	d.once.Do(func() { close(d.done) })
	return nil
}

func (d *directServer) Addr() net.Addr { return &net.TCPAddr{} }

// close waits for the streams that use frames until ctx ends, then closes them.
func (d *directServer) close(ctx context.Context) {
	_ = d.Close()
	defer d.frames.end()
	defer context.AfterFunc(ctx, d.frames.end)()
	d.frames.wait()
}

// getDirect hands the request's connection to the server for frames or to the HTTP server.
func (s *Server) getDirect(w http.ResponseWriter, r *request) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), directProtocol) || r.ProtoMajor != 1 {
		return engine.ErrInvalid.Because("this path is for the Go client (HTTP/1.1 with 'Upgrade: %s'); other clients call the gRPC method Stream", directProtocol)
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return engine.ErrUnsupported.Because("the connection cannot be upgraded: %s", err)
	}
	useFrames := r.Header.Get(frames.Header) != ""
	if err := s.accept101(conn, buffered, useFrames); err != nil {
		conn.Close()
		return nil //nolint:nilerr // the connection was hijacked, so there is no response to write
	}
	if useFrames {
		if !s.direct.frames.start(s, conn, r.who, tabOf(r.Context()).owner) {
			conn.Close()
		}
		return nil
	}
	select {
	case s.direct.conns <- &directConn{Conn: conn, who: r.who}:
	case <-s.direct.done:
		conn.Close()
	}
	return nil
}

func (s *Server) accept101(conn net.Conn, buffered interface{ Flush() error }, useFrames bool) error {
	if err := conn.SetDeadline(time.Now().Add(s.cfg.HeaderTimeout)); err != nil {
		return err
	}
	answer := "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + directProtocol + "\r\n"
	answer += pb.ClusterHeader + ": " + s.clusterID() + "\r\n"
	if own := s.incarnation(); own != "" {
		answer += pb.IncarnationHeader + ": " + own + "\r\n"
	}
	if useFrames {
		answer += frames.Header + ": 1\r\n"
	}
	_, err := io.WriteString(conn, answer+"\r\n")
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// directConn is an upgraded connection, with the sender of the upgrade request.
type directConn struct {
	net.Conn
	who sender
}

// serveUpgraded serves a request on an upgraded connection. The upgrade request has been checked.
func (s *Server) serveUpgraded(w *statusWriter, r *http.Request, who sender) {
	if r.URL.Path != pb.DiarchyStreamProcedure {
		_ = s.rpcErr.Write(w, r, toConnect(engine.ErrUnsupported.Because("an upgraded connection is only for the method Stream")))
		return
	}
	prefix, _ := s.rpcPrefix(r.URL.Path)
	s.callRPC(w, r, prefix, who, nil)
}
