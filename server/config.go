package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
	"github.com/prometheus/client_golang/prometheus"
)

// Gossip is the part of the gossip pool that the server uses. If a method returns an error
// that is not an *engine.Error, clients get an internal error.
type Gossip interface {
	// Members lists all nodes that this node knows, including itself.
	Members(ctx context.Context) ([]*pb.PoolMember, error)
	// Join contacts the addresses and returns how many answered.
	Join(ctx context.Context, addrs []string) (int, error)
	// Leave starts this node's graceful shutdown and returns at once, so that the
	// answer still reaches the client.
	Leave(ctx context.Context) error
	// ForceLeave marks a failed member as one that has left the pool.
	ForceLeave(ctx context.Context, node string) error
}

// Plugins is the part of the plugin host that the server uses.
type Plugins interface {
	List(ctx context.Context) ([]*pb.Plugin, error)
	// Info returns engine.ErrInvalid for an unknown name.
	Info(ctx context.Context, name string) (*pb.Plugin, error)
}

// Config configures a server. Zero fields take the defaults named below.
type Config struct {
	// Service is the node: the value of diarchy.Node.Framework.
	Service service.Service
	// Gossip and Plugins may be nil. Then the gRPC methods that need them return
	// ErrUnsupported.
	Gossip  Gossip
	Plugins Plugins

	// TLS, when set, is required on the port.
	TLS *tls.Config
	// AdminToken allows everything. ReadToken allows only requests that change nothing. Without
	// tokens everybody may do everything, or nothing if the cluster has access rules. Each field may
	// contain several valid tokens, one per line.
	AdminToken, ReadToken string
	// AuditFile is the file that records who administered the cluster, see
	// docs/reference/audit-log.md. Without it nothing is recorded.
	AuditFile string
	// Hosts are this node's host names, in addition to localhost and IP addresses. If there are
	// no tokens, the server refuses requests over loopback that are for any other host name. This
	// protects against DNS rebinding.
	Hosts []string

	// Version and Commit describe the build. The gRPC method Version returns them.
	Version, Commit string
	// TermText formats a term in the words of the group's engine; nil formats "term N".
	TermText func(engine string, term engine.Term) string
	// Explain returns the runbook that the web UI shows for a problem's name, or "". May be nil.
	Explain func(name string) template.HTML
	// Gatherer provides the metrics for /metrics; without it the route does not exist.
	Gatherer prometheus.Gatherer
	// Metrics registers the server's own metrics; may be nil.
	Metrics prometheus.Registerer
	// Pprof enables /debug/pprof/, which requires the administrator token.
	Pprof bool
	// Trace, if set, is called before each request that reads or writes a group's data. The
	// server handles the request that Trace returns, and at the end calls the returned function
	// with the HTTP status. The last argument is true for a stream of commands and queries.
	Trace func(r *http.Request, route string, stream bool) (*http.Request, func(status int))
	// Debug returns further files about this node for /v1/debug, by name. They must have no
	// secrets and none of the users' data. May be nil.
	Debug func() map[string][]byte
	// Missing returns further reasons why the node is not ready, for /readyz; may be nil. They
	// only add to the explanation of a failed /readyz/restart, and /readyz/clients ignores them.
	Missing func() []string

	// CommandBytesMax limits the size of a command or query before it reaches its group; the
	// group then applies its own limits.command_bytes. The default is the highest limit that a
	// group can have.
	CommandBytesMax int
	// ConnsMax limits the open connections that have sent a request with a token. The default is 4096,
	// or an eighth of the node's file descriptors if that is less.
	// Other connections get what is left, and a sixteenth more. The oldest of them make room for new ones.
	ConnsMax int
	// BudgetBytes is the memory for all requests and answers. If it is used up, requests wait, and after
	// their timeout they are refused. The default is a quarter of the process's memory limit, at most 1 GiB.
	BudgetBytes int
	// StreamCallsMax and StreamBytesMax limit the calls that one Stream may have in flight;
	// defaults 16,384 and 64 MiB. Over the limit the server stops reading from the stream.
	StreamCallsMax, StreamBytesMax int

	// HeaderTimeout limits the TLS handshake and the arrival of a request's headers;
	// default 10 s. IdleTimeout closes idle connections; default 150 s, so that a
	// load balancer closes them first and sends no request into a closing one. StallTimeout
	// limits one read of a request body and one write of a response; default 30 s.
	// RequestTimeout applies to requests without a timeout; default 10 s.
	HeaderTimeout, IdleTimeout, StallTimeout, RequestTimeout time.Duration

	Logger *slog.Logger
}

var (
	errReadTokenAlone = errors.New("server: with only a read-only token nobody could change anything; set an administrator token too")
	errSameTokens     = errors.New("server: the read-only token is the administrator token")
)

// waitMax is the longest timeout that a client can request.
const waitMax = 10 * time.Minute

func (c Config) withDefaults() (Config, error) {
	if c.Service == nil {
		return c, errors.New("server: Config.Service is nil")
	}
	if err := CheckTokens(c.AdminToken, c.ReadToken); err != nil {
		return c, err
	}
	setDefault(&c.CommandBytesMax, service.CommandBytesMax)
	setDefault(&c.ConnsMax, defaultConns(c.Service.Self().Files.Limit))
	setDefault(&c.BudgetBytes, defaultBudget())
	setDefault(&c.StreamCallsMax, 16<<10)
	setDefault(&c.StreamBytesMax, 64<<20)
	setDefault(&c.HeaderTimeout, 10*time.Second)
	setDefault(&c.IdleTimeout, 150*time.Second)
	setDefault(&c.StallTimeout, 30*time.Second)
	setDefault(&c.RequestTimeout, 10*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c, nil
}

// setDefault replaces values that are not positive.
func setDefault[T int | time.Duration](p *T, d T) {
	if *p <= 0 {
		*p = d
	}
}

// CheckExposure reports an error if a port at addr ("host:port") would be exposed without
// protection. A port that other machines can reach needs TLS and a token. If insecure is
// true, CheckExposure allows every port, and the caller should log a warning at each start.
func CheckExposure(addr string, hasTLS, hasToken, insecure bool) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("address %q: %w; expected host:port", addr, err)
	}
	if insecure || loopback.Host(host) || hasTLS && hasToken {
		return nil
	}
	var missing []string
	if !hasTLS {
		missing = append(missing, "TLS")
	}
	if !hasToken {
		missing = append(missing, "a token")
	}
	return fmt.Errorf("address %q can be reached from other machines and has no %s: "+
		"bind it to 127.0.0.1, configure what is missing, or set insecure = true to accept the risk",
		addr, strings.Join(missing, " and no "))
}
