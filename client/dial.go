package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/frames"
)

// The data path is a connection that carries only commands and queries. It starts as an
// HTTP/1.1 upgrade request on the client port. After that, the connection carries frames (package
// frames). If a proxy drops the request's header frames.Header, client
// and node use gRPC on the connection instead. docs/internals/adr/0003-client-stream.md explains why.
const (
	directPath     = "/v1/stream"
	directProtocol = "diarchy-grpc"
)

// dialDirect opens the data path's connection. If it returns an error, no command was sent.
func dialDirect(ctx context.Context, cfg *Config, addr string, header http.Header) (*upgradedConn, *Error) {
	dialled, err := cfg.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, dialError(addr, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = dialled.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	conn := dialled
	if cfg.TLS != nil {
		if conn, err = tlsOver(ctx, conn, cfg, addr, "http/1.1"); err != nil {
			return nil, orTimeout(ctx, addr, dialError(addr, err))
		}
	}
	out, e := upgrade(conn, addr, header)
	if e != nil || !stop() {
		conn.Close()
		return nil, orTimeout(ctx, addr, e)
	}
	return out, nil
}

// orTimeout returns the error of an attempt whose connection was accepted. If ctx has ended, the
// node did not answer in time, and the error says so. Otherwise the error is e, marked as answered.
func orTimeout(ctx context.Context, addr string, e *Error) *Error {
	if err := ctx.Err(); err != nil {
		return noAnswer(addr, err)
	}
	e.answered = true
	return e
}

// upgrade asks the node to switch the connection to the data path's protocol.
func upgrade(conn net.Conn, addr string, header http.Header) (*upgradedConn, *Error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+addr+directPath, nil)
	if err != nil {
		return nil, unavailable(err)
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", directProtocol)
	req.Header.Set(frames.Header, "1")
	maps.Copy(req.Header, header)
	if err := req.Write(conn); err != nil {
		return nil, dialError(addr, err)
	}
	br := bufio.NewReader(conn)
	first, err := br.Peek(1)
	if err != nil {
		return nil, dialError(addr, err)
	}
	if first[0] == alertRecord {
		return nil, misconfigured(addr, ErrSpeaksTLS, "speaks TLS, and this client is not set to")
	}
	resp, err := http.ReadResponse(br, req)
	if err != nil {
		return nil, misconfigured(addr, ErrNotANode, "is not the client port of a node (%v)", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, refusedUpgrade(resp, addr)
	}
	return &upgradedConn{Conn: conn, r: br, frames: resp.Header.Get(frames.Header) != "",
		cluster: resp.Header.Get(pb.ClusterHeader), incarnation: resp.Header.Get(pb.IncarnationHeader)}, nil
}

// alertRecord is the first byte of a TLS server's answer to a plaintext request.
const alertRecord = 21

// refusedUpgrade explains why the upgrade was refused. If the body is not one of our
// errors, a proxy or another kind of server has answered.
func refusedUpgrade(resp *http.Response, addr string) *Error {
	var body struct{ Code, Message, Leader string }
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 16<<10))
	switch {
	case json.Unmarshal(b, &body) == nil && body.Code != "":
		return &Error{Code: body.Code, Message: body.Message, LeaderAddr: body.Leader}
	case resp.StatusCode == http.StatusBadRequest && bytes.Contains(b, []byte("HTTPS")): // the wording of net/http and nginx
		return misconfigured(addr, ErrSpeaksTLS, "speaks TLS, and this client is not set to")
	case resp.StatusCode >= http.StatusInternalServerError: // a proxy that cannot reach its node
		return &Error{Code: pb.CodeUnavailable, Message: fmt.Sprintf("no connection to the node: the proxy at %s answers %s", addr, resp.Status), cause: ErrBadGateway}
	}
	return misconfigured(addr, ErrNotANode, "is not the client port of a node: it answers %s", resp.Status)
}

// upgradedConn is the connection after the upgrade. Some of its first bytes may already be in r,
// the buffer that the HTTP response was read through. Read returns these bytes first.
type upgradedConn struct {
	net.Conn
	r           *bufio.Reader
	frames      bool   // the node has agreed to use frames instead of gRPC
	cluster     string // the id that the node has named; "" if a proxy has dropped the header
	incarnation string
}

func (c *upgradedConn) Read(p []byte) (int, error) {
	if c.r != nil {
		if c.r.Buffered() > 0 {
			return c.r.Read(p)
		}
		c.r = nil
	}
	return c.Conn.Read(p)
}

// heardConn counts the reads that returned data.
type heardConn struct {
	net.Conn
	heard *atomic.Uint64
}

func (c *heardConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.heard.Add(1)
	}
	return n, err
}
