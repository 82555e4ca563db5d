// Package port is a node's client port as a part of its assembly: the server, the tokens that follow their files, and
// the commands about gossip. Read this file first.
package port

import (
	"context"
	"errors"
	"net"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/server"
	"github.com/prometheus/client_golang/prometheus"
)

// Port implements [assembly.Part].
type Port struct {
	// Adjust adds what only some nodes have to the server's configuration.
	Adjust func(*server.Config)

	server     *server.Server
	tokens     *tokens
	stopTokens context.CancelFunc
}

// Open implements [assembly.Part].
func (p *Port) Open(ctx context.Context, n *assembly.Node) error {
	c := n.Config.Client
	admin, reader, err := tokensIn(c)
	if err != nil {
		return err
	}
	l, err := n.Listen(ctx, "client.bind", c.Bind)
	if err != nil {
		return err
	}
	host, _, _ := net.SplitHostPort(c.Advertise)
	s := server.Config{
		Service: n.Member.Node(), Gossip: &gossipAdapter{member: n.Member, leave: n.Leave}, Missing: n.Member.Missing,
		AdminToken: admin, ReadToken: reader, Hosts: []string{host}, AuditFile: filepath.Join(n.Config.DataDir, "audit.log"),
		Version: release.This().Version, Commit: release.This().Commit, Metrics: n.PartMetrics(), Pprof: c.Pprof, Logger: n.Log,
	}
	s.Gatherer, _ = n.Metrics.(prometheus.Gatherer)
	if n.Certs != nil {
		s.TLS = n.Certs.Server()
	}
	p.Adjust(&s)
	if s.AdminToken == "" {
		n.Member.NoteNoToken()
	}
	if p.server, err = server.New(s); err != nil {
		return errors.Join(err, l.Close())
	}
	go func() {
		if err := p.server.Serve(l); err != nil {
			n.Fail(err)
		}
	}()
	p.followTokens(n, admin, reader)
	return nil
}

func (p *Port) followTokens(n *assembly.Node, admin, reader string) {
	p.tokens = &tokens{set: p.server.SetTokensSuspending, note: n.Member.NoteTokenFiles, log: n.Log}
	p.tokens.use(n.Config.Client, admin, reader)
	ctx, cancel := context.WithCancel(context.Background())
	p.stopTokens = cancel
	if admin != "" { // a running server cannot get its first token
		go p.tokens.follow(ctx)
	}
}

// Reload takes the tokens from the files as they are now. After an error the previous ones stay.
func (p *Port) Reload(c config.Client) error { return p.tokens.reload(c) }

// Drain implements [assembly.Part].
func (p *Port) Drain(ctx context.Context) error { return p.server.Close(ctx) }

// Close implements [assembly.Part].
func (p *Port) Close(ctx context.Context) error {
	p.stopTokens() // no waiting: the files' disk may hang
	return p.server.Close(ctx)
}
