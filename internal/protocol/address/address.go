// Package address completes the address of a client port, in the same way for the Go client and the command line.
package address

import "strings"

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
