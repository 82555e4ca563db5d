package discovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/subprocess"
)

// Limits of one source.
const (
	sourceBytesMax = 64 << 10
	sourceAddrsMax = 256
	execTimeout    = 10 * time.Second
	dnsTimeout     = 5 * time.Second
)

// A Discoverer returns addresses at which other nodes may be found. Every search round
// calls Addrs again, never concurrently. Addrs must return when ctx ends. Addresses are
// "host:port" or "host". Addresses returned together with an error are used too.
type Discoverer interface {
	Addrs(ctx context.Context) ([]string, error)
	// String returns the source as it was configured.
	String() string
}

// ParseSource parses one entry of gossip.join:
//
//	host:port             a fixed address; a name is resolved in every round
//	dns://host:port       all A and AAAA records of host
//	dns+srv://name        the hosts and ports in the SRV records of name
//	file://path           one address a line, '#' starts a comment; read in every round
//	exec://command args   a command that prints such lines; run without a shell, for 10 s at most
func ParseSource(s string) (Discoverer, error) { return parseSource(s, net.DefaultResolver) }

func parseSource(s string, r Resolver) (Discoverer, error) {
	scheme, rest, found := strings.Cut(s, "://")
	if !found {
		if _, port, err := splitAddr(s, defaultPort); err != nil {
			return nil, err
		} else if port == 0 {
			return nil, invalid("join address %q: port 0 cannot be joined", s)
		}
		return staticSource(s), nil
	}
	if rest == "" {
		return nil, invalid("join source %q: nothing follows %s://", s, scheme)
	}
	switch scheme {
	case "dns":
		host, port, err := splitAddr(rest, defaultPort)
		if err != nil || host == "" || port == 0 {
			return nil, invalid("join source %q: expected dns://host:port", s)
		}
		return &dnsSource{text: s, host: host, port: port, resolver: r}, nil
	case "dns+srv":
		if strings.ContainsAny(rest, "/: ") {
			return nil, invalid("join source %q: expected dns+srv://name; the SRV records contain the ports", s)
		}
		return &srvSource{text: s, name: rest, resolver: r}, nil
	case "file":
		return &fileSource{text: s, path: rest}, nil
	case "exec":
		args, err := subprocess.Split(rest)
		if err != nil {
			return nil, invalid("join source %q: %v", s, err)
		}
		return &execSource{text: s, args: args, timeout: execTimeout}, nil
	}
	return nil, invalid("join source %q: unknown scheme %s://; expected host:port, dns://, dns+srv://, file:// or exec://", s, scheme)
}

type staticSource string

func (s staticSource) Addrs(context.Context) ([]string, error) { return []string{string(s)}, nil }
func (s staticSource) String() string                          { return string(s) }

type dnsSource struct {
	text, host string
	port       uint16
	resolver   Resolver
}

func (s *dnsSource) String() string { return s.text }

func (s *dnsSource) Addrs(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	ips, err := lookup(ctx, s.resolver, s.host)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, ip := range ips[:min(len(ips), sourceAddrsMax)] {
		out = append(out, netip.AddrPortFrom(ip, s.port).String())
	}
	return out, nil
}

type srvSource struct {
	text, name string
	resolver   Resolver
}

func (s *srvSource) String() string { return s.text }

func (s *srvSource) Addrs(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	_, records, err := s.resolver.LookupSRV(ctx, "", "", s.name)
	var out []string
	for _, r := range records[:min(len(records), sourceAddrsMax)] {
		out = append(out, net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port))))
	}
	return out, err
}

type fileSource struct{ text, path string }

func (s *fileSource) String() string { return s.text }

func (s *fileSource) Addrs(context.Context) ([]string, error) {
	text, err := textfile.Read(s.path, sourceBytesMax)
	if err != nil {
		return nil, err
	}
	return parseAddrLines(text)
}

// parseAddrLines parses a text that has one address in each line. The error lists invalid
// lines; the valid addresses are still returned.
func parseAddrLines(text string) ([]string, error) {
	var out []string
	var errs []error
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		if len(out) == sourceAddrsMax {
			errs = append(errs, fmt.Errorf("line %d: more than %d addresses; the rest is ignored", i+1, sourceAddrsMax))
			break
		}
		if _, _, err := splitAddr(line, defaultPort); err != nil {
			if len(errs) < 3 {
				errs = append(errs, fmt.Errorf("line %d: %w", i+1, err))
			}
			continue
		}
		out = append(out, line)
	}
	return out, errors.Join(errs...)
}
