// Package address completes the address of a client port, and decides where a token may go without TLS. The Go client
// and the command line share it.
package address

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// WithPort adds the default port of the scheme "http" or "https" to the host of a URL, unless that has a port.
func WithPort(scheme, host string) string {
	switch {
	case host == "" || strings.LastIndex(host, ":") > strings.LastIndex(host, "]"):
		return host
	case scheme == "https":
		return host + ":443"
	}
	return host + ":80"
}

// TrustsNetwork reports whether a client with these addresses may send its token without TLS to any node. One of them
// must say http://, and be beyond loopback: a loopback address may be a tunnel through a network that is not trusted.
func TrustsNetwork(given []string) bool {
	return slices.ContainsFunc(given, func(a string) bool {
		host, isHTTP := strings.CutPrefix(a, "http://")
		return isHTTP && !loopback.Addr(WithPort("http", strings.TrimSuffix(host, "/")))
	})
}

// CheckPlainToken returns an error if a token without TLS would leave this computer on its way to "host:port".
// The parameter tlsSetting names what turns TLS on.
func CheckPlainToken(addr, tlsSetting string) error {
	if loopback.Addr(addr) {
		return nil
	}
	return fmt.Errorf("the token is not sent to %s without TLS: set %s, or use the address http://%s on a network that you trust", addr, tlsSetting, addr)
}
