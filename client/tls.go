package client

import (
	"context"
	"crypto/tls"
	"net"
)

// tlsOver secures a connection to addr, and offers one application protocol. On error it closes the connection.
func tlsOver(ctx context.Context, conn net.Conn, cfg *Config, addr, protocol string) (net.Conn, error) {
	c := cfg.TLS.Clone()
	if cfg.ReloadTLS != nil {
		cfg.ReloadTLS(c)
	}
	c.NextProtos = []string{protocol}
	if c.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			conn.Close()
			return nil, err
		}
		c.ServerName = host
	}
	t := tls.Client(conn, c)
	if err := t.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return t, nil
}

// dialTLS connects an http.Transport, whose own handshake would keep using the first settings.
func (c *Client) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := c.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	return tlsOver(ctx, conn, &c.cfg, addr, "h2")
}
