package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/frames"
)

// messageBytesMax limits one message of answers. It is a thousand times the server's
// usual message, for groups with very large results.
const messageBytesMax = 1 << 30

// transport carries the messages of the data path. If Send returns io.EOF, the connection has
// ended, and Receive returns the reason.
type transport interface {
	Send(*pb.StreamRequest) error
	Receive() (*pb.StreamResponse, error)
	io.Closer
}

// dataPath is an open transport, and what the node has said of itself.
type dataPath struct {
	transport
	buffered             int    // the bytes that it takes without blocking
	cluster, incarnation string // "" if a proxy has dropped the headers
}

type framesTransport struct {
	pipe *frames.Pipe
	io.Closer
}

func (t framesTransport) Send(m *pb.StreamRequest) error { return t.pipe.Send(m) }

func (t framesTransport) Receive() (*pb.StreamResponse, error) {
	m, why := new(pb.StreamResponse), new(pb.Error)
	err := t.pipe.Receive(m, why)
	if errors.Is(err, frames.ErrLast) {
		return nil, errorFrom(why)
	}
	return m, err
}

// grpcTransport is for proxies, and for the nodes of release 1c9bfe5, which know no frames.
type grpcTransport struct {
	*connect.BidiStreamForClientSimple[pb.StreamRequest, pb.StreamResponse]
	io.Closer
}

// openGRPC opens the data path's stream on an existing connection, which is encrypted already if TLS is set.
func openGRPC(life context.Context, conn net.Conn) (transport, error) {
	var used atomic.Bool
	h2 := &http.Transport{
		Protocols: new(http.Protocols),
		HTTP2:     &http.HTTP2Config{SendPingTimeout: 20 * time.Second, PingTimeout: 10 * time.Second},
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			if used.Swap(true) {
				return nil, errors.New("the connection is lost")
			}
			return conn, nil
		},
	}
	h2.Protocols.SetUnencryptedHTTP2(true)
	rpc := pb.NewDiarchyClient(&http.Client{Transport: h2}, "http://node", connect.WithGRPC(), connect.WithReadMaxBytes(messageBytesMax))
	s, err := rpc.Stream(life)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return grpcTransport{s, conn}, nil
}
