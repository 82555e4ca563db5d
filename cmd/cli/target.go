package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/protocol/address"
	"github.com/diarchy/diarchy/internal/protocol/credentials"
	"github.com/spf13/cobra"
)

// clientVariables are the environment variables with the address of the node and the
// credentials for it.
var clientVariables = []string{
	"DIARCHY_ADDR", "DIARCHY_TOKEN", "DIARCHY_TOKEN_FILE", "DIARCHY_CA_FILE", "DIARCHY_CERT_FILE", "DIARCHY_KEY_FILE",
	"DIARCHY_PYTHON", "DIARCHY_DEBUG_SOCKET", // for projects of plugins
}

// targetFlags adds the flags for the node's address, the credentials and the timeout.
func targetFlags(cmd *cobra.Command) *cobra.Command {
	f := cmd.PersistentFlags()
	f.String("addr", "", "client address of a node, `HOST:PORT`; of several, separated by commas, the first that answers is used (DIARCHY_ADDR; default "+config.DefaultClient+")")
	f.String("token-file", "", "file with the access token (DIARCHY_TOKEN_FILE; or the token itself in DIARCHY_TOKEN, which overrides that variable)")
	f.String("ca-file", "", "certificate authority that signed the node's certificate; turns TLS on (DIARCHY_CA_FILE)")
	f.String("cert-file", "", "client certificate (DIARCHY_CERT_FILE)")
	f.String("key-file", "", "private key of the client certificate (DIARCHY_KEY_FILE)")
	f.Duration("timeout", defaultTimeout, limitsAll)
	return cmd
}

// target is a connection to the node that a command talks to.
type target struct {
	*client.Client
	addrs   []string // all addresses that the user gave
	addr    string   // the first of them, and the one that Client calls its first node
	token   string
	zone    string      // where reads go; "" for the usual way
	tls     *tls.Config // nil without TLS
	dial    dialFunc    // nil for TCP
	timeout time.Duration
	given   time.Duration // the timeout if the user has set it, and otherwise 0

	reloadTLS func(*tls.Config) // see client.Config; may be nil

	trustsNetwork bool // see address.TrustsNetwork
}

// checkToken returns an error if a request to addr would expose the token.
func (t *target) checkToken(addr string) error {
	if t.token == "" || t.tls != nil || t.trustsNetwork {
		return nil
	}
	return address.CheckPlainToken(addr, "--ca-file or DIARCHY_CA_FILE")
}

// withScheme turns addresses into URLs.
func withScheme(scheme string, addrs []string) (urls []string) {
	for _, addr := range addrs {
		urls = append(urls, scheme+"://"+addr)
	}
	return urls
}

// at returns a target with the same settings and other addresses. It does not connect.
func (t *target) at(addrs ...string) (*target, error) {
	cfg := client.Config{Addresses: addrs, Token: t.token, TLS: t.tls, ReloadTLS: t.reloadTLS, Zone: t.zone, Dial: t.dial}
	if t.trustsNetwork {
		cfg.Addresses = withScheme("http", addrs)
	}
	c, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	other := *t
	other.Client, other.addrs, other.addr = c, addrs, addrs[0]
	return &other, nil
}

// A command whose context has a dialFunc under dialKey connects with it, and not over TCP. So
// tests can run commands on a network in memory.
type (
	dialKey  struct{}
	dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)
)

// setting returns the value of a flag. If the flag is not given, it returns the value of
// the environment variable.
func setting(cmd *cobra.Command, flag, variable string) string {
	v, _ := cmd.Flags().GetString(flag)
	return cmp.Or(v, os.Getenv(variable))
}

// targetOf builds a target from flags and environment variables. It does not connect.
func targetOf(cmd *cobra.Command) (*target, error) {
	addrs, scheme, err := addressesOf(cmd)
	if err != nil {
		return nil, err
	}
	t := new(target)
	t.timeout, _ = cmd.Flags().GetDuration("timeout")
	if t.timeout <= 0 {
		return nil, usagef("--timeout %s: expected more than 0", t.timeout)
	}
	if cmd.Flags().Changed("timeout") {
		t.given = t.timeout
	}
	sources := credentialsOf(cmd)
	token, err := sources.ReadToken()
	if err != nil {
		return nil, err
	}
	if token == "" && sources.TokenFile != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s has no token: it is empty, or has only comments\n", sources.TokenFile)
	}
	if overridesTokenFile(cmd) {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: DIARCHY_TOKEN and DIARCHY_TOKEN_FILE are both set; using DIARCHY_TOKEN")
	}
	security, reload, err := sources.TLS(scheme == "https")
	switch {
	case errors.Is(err, credentials.ErrNoAuthority):
		return nil, usagef("TLS needs --ca-file (or DIARCHY_CA_FILE), the certificate authority that signed the node's certificate")
	case err != nil:
		return nil, err
	case scheme == "http" && security != nil:
		return nil, usagef("http://%s means no TLS, but --ca-file or DIARCHY_CA_FILE turns TLS on: leave one of them out", addrs[0])
	}
	t.token, t.tls, t.reloadTLS = token, security, reload
	t.trustsNetwork = address.TrustsNetwork(givenAddresses(cmd))
	for _, addr := range addrs {
		if err := t.checkToken(addr); err != nil {
			return nil, usagef("%v", err)
		}
	}
	if cmd.Flags().Lookup("consistency") != nil { // see readFlags; other commands mean something else by --zone
		t.zone, _ = cmd.Flags().GetString("zone")
	}
	t.dial, _ = cmd.Context().Value(dialKey{}).(dialFunc)
	return t.at(addrs...)
}

// credentialsOf returns where the credentials are. A flag comes before its variable.
func credentialsOf(cmd *cobra.Command) credentials.Sources {
	s := credentials.FromEnv()
	flag := func(name string) string {
		v, _ := cmd.Flags().GetString(name)
		return v
	}
	if file := flag("token-file"); file != "" {
		s.Token, s.TokenFile = "", file
	}
	c := &s.Certs
	c.CA, c.Cert, c.Key = cmp.Or(flag("ca-file"), c.CA), cmp.Or(flag("cert-file"), c.Cert), cmp.Or(flag("key-file"), c.Key)
	return s
}

// overridesTokenFile reports whether a command sends DIARCHY_TOKEN although DIARCHY_TOKEN_FILE has another token.
// One of the two is then probably left over from work on another cluster.
func overridesTokenFile(cmd *cobra.Command) bool {
	used, file := credentialsOf(cmd).Token, os.Getenv("DIARCHY_TOKEN_FILE")
	if used == "" || file == "" {
		return false
	}
	other, _ := credentials.Sources{TokenFile: file}.ReadToken()
	return other != used
}

// An overriddenToken is a node's refusal of DIARCHY_TOKEN, where the user may have meant DIARCHY_TOKEN_FILE.
type overriddenToken struct{ error }

func (e *overriddenToken) Unwrap() error { return e.error }

func (e *overriddenToken) Error() string {
	return e.error.Error() + "; the token came from DIARCHY_TOKEN, which overrides DIARCHY_TOKEN_FILE: to use the file, run 'unset DIARCHY_TOKEN'"
}

// withTokenSource adds to a refusal which of two tokens was sent.
func withTokenSource(cmd *cobra.Command, err error) error {
	if code := client.CodeOf(err); (code == pb.CodeUnauthenticated || code == pb.CodeDenied) && overridesTokenFile(cmd) {
		return &overriddenToken{err}
	}
	return err
}

// reach connects to a node, and fails at once if none can be reached. Without this
// check, the first request would be retried until its timeout.
func (t *target) reach(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(t.timeout, 5*time.Second))
	defer cancel()
	if len(t.addrs) > 1 {
		return t.reachAny(ctx)
	}
	return t.Connect(ctx)
}

// reconnectPause is the time between two attempts to connect.
const reconnectPause = 200 * time.Millisecond

// connect is reach, but if the user has set a timeout, it waits that long for a node that may be restarting.
func (t *target) connect(ctx context.Context, cmd *cobra.Command) error {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	began, told := time.Now(), jsonOutput(cmd)
	return pollError(ctx, reconnectPause, func() (again bool, err error) {
		err = t.reach(ctx)
		again = t.given > 0 && isTransient(err)
		if again && !told && ctx.Err() == nil && time.Since(began) >= progressRepeated {
			told = true
			fmt.Fprintf(cmd.ErrOrStderr(), "retrying until --timeout %s has passed: %v\n", t.given, err)
		}
		return again, err
	})
}

// isTransient reports whether a failed connection may succeed later with the same flags.
func isTransient(err error) bool {
	for _, s := range connectionFixes {
		if s.cause != client.ErrNotANode && errors.Is(err, s.cause) { // a stopping node or its proxy looks like no node
			return false
		}
	}
	code := client.CodeOf(err)
	return code == pb.CodeUnavailable || code == pb.CodeStopped
}

// call connects to the node and runs f. The timeout covers both. It and Ctrl-C end the context of f.
func call(cmd *cobra.Command, f func(ctx context.Context, t *target) error) error {
	began := time.Now()
	return follow(cmd, func(ctx context.Context, t *target) error {
		ctx, cancel := context.WithDeadline(ctx, began.Add(t.timeout))
		defer cancel()
		return f(ctx, t)
	})
}

// calling returns the body of a command that has nothing to check or prepare before its call.
func calling(f func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return call(cmd, func(ctx context.Context, t *target) error { return f(ctx, cmd, t, args) })
	}
}

// follow connects to the node and runs f, like the function "call", but without a timeout.
func follow(cmd *cobra.Command, f func(ctx context.Context, t *target) error) error {
	return withTarget(cmd, func(ctx context.Context, t *target) error {
		if err := t.connect(ctx, cmd); err != nil {
			return t.nameUnreached(cmd, err)
		}
		t.nameCluster(cmd)
		return f(ctx, t)
	})
}

// withTarget runs f without a check that the node can be reached. Ctrl-C ends the context of f.
func withTarget(cmd *cobra.Command, f func(ctx context.Context, t *target) error) error {
	t, err := targetOf(cmd)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err = f(ctx, t) // may replace t.Client
	return errors.Join(err, t.Close())
}

// connectionFixes names the flag to change for each kind of failed connection.
var connectionFixes = []struct {
	cause error
	fix   string
}{
	{client.ErrSpeaksTLS, "name the certificate authority that signed it (ca.pem) with --ca-file or DIARCHY_CA_FILE"},
	{client.ErrSpeaksPlain, "leave out https://, --ca-file and DIARCHY_CA_FILE"},
	{client.ErrUnknownAuthority, "name this cluster's certificate authority (ca.pem) with --ca-file or DIARCHY_CA_FILE"},
	{client.ErrUntrusted, "make a new one with 'diarchy tls cert create'; --dns and --ip set the addresses that it is valid for"},
	{client.ErrRejected, "use a certificate of this cluster with --cert-file and --key-file, or none"},
	{client.ErrNotANode, "set --addr or DIARCHY_ADDR to the node's client port, which the agent prints as 'client' (default 7960)"},
	{&client.Error{Code: pb.CodeUnauthenticated}, "name the file that holds the token with --token-file or DIARCHY_TOKEN_FILE; if you did, the token is wrong or revoked"},
}

// A repeatable error has interrupted work that a second run finishes, whatever the first has done.
type repeatable struct {
	error
	again string // what to run
}

func (r *repeatable) Unwrap() error { return r.error }

// nextStep returns what the user can do about an error, to append to its message.
func nextStep(err error) string {
	if errors.As(err, new(*overriddenToken)) {
		return ""
	}
	for _, s := range connectionFixes {
		if errors.Is(err, s.cause) {
			return "; " + s.fix
		}
	}
	if r, ok := errors.AsType[*repeatable](err); ok {
		return "; to finish, run " + r.again
	}
	if errors.Is(err, client.ErrBadGateway) {
		return "; check the proxy's log and the nodes behind it, or set --addr to a node's own address"
	}
	if kv.NeedsSession(err.Error()) {
		return "; locks and keys in a session need feature level 4: see 'diarchy upgrade status'"
	}
	switch client.CodeOf(err) {
	case pb.CodeUnavailable:
		return "; start a node with 'diarchy dev' or 'diarchy agent', or choose another with --addr or DIARCHY_ADDR"
	case pb.CodeNoQuorum, pb.CodeMachineDown, pb.CodeNotLeader:
		return "; 'diarchy group status GROUP' shows what is wrong"
	}
	if client.CodeOf(err) != "" && client.HappenedOf(err) == client.Maybe {
		if strings.Contains(err.Error(), "may have happened") {
			return "; check before you repeat it"
		}
		return "; check before you repeat it: it may have happened"
	}
	return ""
}

// errorJSON returns an error in the form that -o json prints.
func errorJSON(err error) any {
	out := struct {
		Error     string `json:"error"`
		Code      string `json:"code,omitempty"`
		Happened  string `json:"happened,omitempty"`
		Leader    string `json:"leader,omitempty"`
		Index     uint64 `json:"index,omitempty"`
		LastEvent string `json:"last_event,omitempty"`
	}{Error: err.Error(), Code: client.CodeOf(err)}
	if e, ok := errors.AsType[*client.Error](err); ok {
		out.Happened, out.Leader, out.Index, out.LastEvent = e.Happened.String(), e.LeaderAddr, e.Index, e.LastEvent
	}
	return out
}
