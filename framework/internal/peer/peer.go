package peer

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/stats"
)

// The peer service carries all calls between nodes except replication. It is gRPC over
// engine.Streams, which provides TLS, the nodes' identity and injected faults, and ends
// a dead connection long before gRPC's keep-alive would. This file
// contains the connections, lane.go the forwarded commands, queries.go the forwarded
// reads, link.go the stream under each of these, and errors.go the encoding of errors.

const (
	peerMessageBytesMax = 2*service.CommandBytesMax + 1<<20
	ChunkBytes          = 256 << 10
	peerDialTimeout     = 10 * time.Second // with the handshakes, which take four round trips; a node that does not answer at all fails sooner

	// idleAfter is when an unused stream or connection closes. Nodes that share a group call each other more often.
	idleAfter = 25 * time.Second
)

// Server accepts the other nodes' connections.
type Server struct {
	grpc *grpc.Server
	done chan struct{}
}

// Serve starts answering other nodes.
func Serve(streams engine.Streams, service peerpb.PeerServer, log *slog.Logger) (*Server, error) {
	l, err := streams.Listen(engine.PlanePeer, engine.GroupIdentity{})
	if err != nil {
		return nil, err
	}
	s := &Server{done: make(chan struct{})}
	s.grpc = grpc.NewServer(
		grpc.Creds(transportCredentials{}),
		grpc.MaxRecvMsgSize(peerMessageBytesMax),
		grpc.MaxSendMsgSize(peerMessageBytesMax),
		grpc.MaxConcurrentStreams(4096),
		grpc.ConnectionTimeout(peerDialTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 20 * time.Second, Timeout: 10 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
	)
	peerpb.RegisterPeerServer(s.grpc, service)
	go func() {
		defer close(s.done)
		if err := s.grpc.Serve(netListener{l}); err != nil && !errors.Is(err, net.ErrClosed) && !errors.Is(err, grpc.ErrServerStopped) {
			log.Error("the peer service has stopped", "err", err)
		}
	}()
	return s, nil
}

// Stop ends the service. Running calls may finish until ctx ends.
func (s *Server) Stop(ctx context.Context) {
	cut := context.AfterFunc(ctx, s.grpc.Stop)
	s.grpc.GracefulStop()
	cut()
	<-s.done
}

// netListener adapts a PeerListener to gRPC.
type netListener struct{ l engine.PeerListener }

func (l netListener) Accept() (net.Conn, error) { return l.l.Accept() }
func (l netListener) Close() error              { return l.l.Close() }
func (l netListener) Addr() net.Addr            { return addr("peer") }

type addr string

func (addr) Network() string  { return "diarchy" }
func (a addr) String() string { return string(a) }

// transportCredentials passes the caller's identity to gRPC. Streams has already
// verified the identity.
type transportCredentials struct{}

// Identity is the AuthInfo of a connection from another node.
type Identity struct {
	credentials.CommonAuthInfo
	From engine.NodeID
}

func (Identity) AuthType() string { return "diarchy-streams" }

func (transportCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	pc, ok := c.(engine.PeerConn)
	if !ok {
		return nil, nil, errors.New("not a connection between nodes")
	}
	return c, Identity{credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}, pc.From()}, nil
}

func (transportCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("server side only")
}

func (transportCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "diarchy-streams"}
}
func (c transportCredentials) Clone() credentials.TransportCredentials { return c }
func (transportCredentials) OverrideServerName(string) error           { return nil }

// Pool holds the connections to other nodes. Each is opened at its first use. Pool is
// safe for concurrent use.
type Pool struct {
	streams engine.Streams
	limits  Limits
	// Leads returns the group's leader as far as this node knows, or "". Leads may be nil.
	Leads func(group engine.UUID) engine.NodeID
	// NameOf returns a node's name, for errors. Without it they have the node's id.
	NameOf func(engine.NodeID) string
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex
	byNode map[engine.NodeID]*Peer
}

// NewPool returns a pool without connections.
func NewPool(streams engine.Streams, limits Limits) *Pool {
	ctx, cancel := context.WithCancel(context.Background())
	return &Pool{streams: streams, limits: limits, ctx: ctx, cancel: cancel, byNode: map[engine.NodeID]*Peer{}}
}

// Peer is one other node.
type Peer struct {
	Node engine.NodeID
	pool *Pool
	conn *grpc.ClientConn
	peerpb.PeerClient
	// Bulk uses a separate connection, so that a backup does not delay other calls.
	bulkConn *grpc.ClientConn
	Bulk     peerpb.PeerClient
	Lane     *lane
	reads    *readStream
}

// Get returns the peer. It opens no connection.
func (ps *Pool) Get(id engine.NodeID) (*Peer, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.ctx.Err() != nil {
		return nil, errClosing
	}
	if p := ps.byNode[id]; p != nil {
		return p, nil
	}
	conn, err := ps.connect(id)
	if err != nil {
		return nil, err
	}
	bulk, err := ps.connect(id)
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	p := &Peer{Node: id, pool: ps, conn: conn, PeerClient: peerpb.NewPeerClient(conn), bulkConn: bulk, Bulk: peerpb.NewPeerClient(bulk)}
	p.Lane, p.reads = newLane(ps, p), newReadStream(ps, p)
	ps.byNode[id] = p
	return p, nil
}

func (ps *Pool) connect(id engine.NodeID) (*grpc.ClientConn, error) {
	// MaxDelay is small, because a delay cannot be interrupted:
	// ClientConn.ResetConnectBackoff is not safe for concurrent use (grpc v1.85.0: it
	// walks a map without holding the lock).
	wait := backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond}
	return grpc.NewClient("passthrough:///"+string(id),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return ps.streams.Dial(ctx, id, engine.PlanePeer, engine.GroupIdentity{})
		}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: wait, MinConnectTimeout: peerDialTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}),
		grpc.WithIdleTimeout(idleAfter),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(peerMessageBytesMax), grpc.MaxCallSendMsgSize(peerMessageBytesMax)),
		grpc.WithStatsHandler(sentWatch{}),
		grpc.WithDisableServiceConfig(),
	)
}

// Close ends every connection and waits until every forwarded command and read has its
// result.
func (ps *Pool) Close() {
	ps.cancel()
	ps.mu.Lock()
	for _, p := range ps.byNode {
		_ = p.conn.Close()
		_ = p.bulkConn.Close()
	}
	ps.mu.Unlock()
	ps.wg.Wait()
}

// sentWatch records whether a request was sent. gRPC returns the same code for a
// request that was never sent and for an answer that was lost.
type sentWatch struct{}

type sentKey struct{}

// WatchSent returns a context for one call, and a flag that is set once the request was
// handed to a connection.
func WatchSent(ctx context.Context) (context.Context, *atomic.Bool) {
	sent := new(atomic.Bool)
	return context.WithValue(ctx, sentKey{}, sent), sent
}

func (sentWatch) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }
func (sentWatch) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if _, ok := s.(*stats.OutHeader); !ok {
		return
	}
	if sent, ok := ctx.Value(sentKey{}).(*atomic.Bool); ok {
		sent.Store(true)
	}
}
func (sentWatch) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (sentWatch) HandleConn(context.Context, stats.ConnStats)                       {}
