package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/frames"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// The Go client sends commands and queries over a separate connection, because that takes less
// than half of the CPU time of net/http (docs/adr/0003-client-stream.md). It needs no port of its
// own: it starts on the client port as an HTTP/1.1 request with "Upgrade: diarchy-grpc", which
// goes through the same checks as any other request. Then the connection carries frames
// (frames.go). If the client is older and does not know them, grpc-go takes the connection over,
// for the method Stream.
const (
	directPath     = "/v1/stream"
	directProtocol = "diarchy-grpc"
)

// directServer is the grpc-go server with its listener, and the server for frames.
type directServer struct {
	grpc   *grpc.Server
	frames *framesServer
	conns  chan net.Conn
	done   chan struct{}
	once   sync.Once
	run    sync.WaitGroup
}

func newDirectServer(s *Server) *directServer {
	d := &directServer{frames: newFramesServer(), conns: make(chan net.Conn), done: make(chan struct{})}
	d.grpc = grpc.NewServer(
		grpc.Creds(upgradedCreds{}),
		grpc.MaxRecvMsgSize(s.messageBytesMax()),
		grpc.MaxSendMsgSize(1<<30),
		grpc.MaxConcurrentStreams(16),
		grpc.MaxHeaderListSize(32<<10),
		grpc.ConnectionTimeout(s.cfg.HeaderTimeout),
		grpc.InitialWindowSize(1<<20),
		grpc.InitialConnWindowSize(4<<20),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: s.cfg.IdleTimeout, Time: s.cfg.IdleTimeout, Timeout: s.cfg.HeaderTimeout,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	)
	d.grpc.RegisterService(&grpc.ServiceDesc{
		ServiceName: pb.DiarchyName,
		HandlerType: (*any)(nil),
		Streams: []grpc.StreamDesc{{
			StreamName: "Stream", ServerStreams: true, ClientStreams: true,
			Handler: func(_ any, gs grpc.ServerStream) error { return s.serveDirect(gs) },
		}},
	}, nil)
	d.run.Go(func() { _ = d.grpc.Serve(d) })
	return d
}

// Accept, Close and Addr implement net.Listener, so that the grpc server accepts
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

// close waits for open streams until ctx ends, then closes them.
func (d *directServer) close(ctx context.Context) {
	graceful := make(chan struct{})
	go func() {
		d.grpc.GracefulStop()
		d.frames.wait()
		close(graceful)
	}()
	select {
	case <-graceful:
	case <-ctx.Done():
		d.frames.end()
		d.grpc.Stop()
		<-graceful
	}
	d.frames.end()
	d.run.Wait()
}

// getDirect hands the request's connection to the server for frames or to the grpc server.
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
		if !s.direct.frames.start(s, conn, r.who) {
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

// upgradedCreds are transport credentials that check nothing, because the upgrade request
// has already been checked. They pass the sender of that request on to the handler.
type upgradedCreds struct{}

type directInfo struct {
	credentials.CommonAuthInfo
	conn *directConn
}

func (directInfo) AuthType() string { return directProtocol }

func (upgradedCreds) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	dc, ok := c.(*directConn)
	if !ok {
		return nil, nil, errors.New("not an upgraded connection")
	}
	return c, directInfo{conn: dc}, nil
}

func (upgradedCreds) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("for servers only")
}

func (upgradedCreds) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: directProtocol}
}
func (h upgradedCreds) Clone() credentials.TransportCredentials { return h }
func (upgradedCreds) OverrideServerName(string) error           { return nil }

// serveDirect implements the method Stream for the grpc-go server.
func (s *Server) serveDirect(gs grpc.ServerStream) error {
	p, _ := peer.FromContext(gs.Context())
	info, ok := p.AuthInfo.(directInfo)
	if !ok {
		return status.Error(codes.Internal, "not an upgraded connection")
	}
	err := s.serveBatches(gs.Context(), info.conn.who, directPipe{gs, info.conn, s.metrics.cut.Inc})
	s.refusals.note(info.conn.who, info.conn.RemoteAddr().String(), "Stream", err)
	return toStatus(err)
}

// toStatus converts an error to its gRPC form for grpc-go, as toConnect does for the
// connect library.
func toStatus(err error) error {
	if _, own := status.FromError(err); own { // own is also true if err is nil
		return err
	}
	e := engine.AsError(err)
	st := status.New(codes.Code(pb.RowOf(string(e.Code)).GRPC), e.Error())
	if d, err := st.WithDetails(errorPB(e)); err == nil {
		st = d
	}
	return st.Err()
}

type directPipe struct {
	grpc.ServerStream
	conn  net.Conn
	count func()
}

func (p directPipe) Receive() (*pb.StreamRequest, error) {
	m := new(pb.StreamRequest)
	return m, p.RecvMsg(m)
}

func (p directPipe) Send(m *pb.StreamResponse) error { return p.SendMsg(m) }

// cut closes the connection, because grpc-go offers no other way to end a blocked SendMsg.
// That affects no other call, because the Go client uses the connection for this stream
// only.
func (p directPipe) cut() {
	p.count()
	p.conn.Close()
}

// interrupt returns false, because a blocked RecvMsg ends only after the handler has
// returned.
func (directPipe) interrupt() bool { return false }
