//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

const group = "kv"

const nodeConfig = `name     = "n%[1]d"
zone     = "z%[1]d"
data_dir = "n%[1]d"
gossip {
  bind             = "%[2]s:7946"
  join             = [%[3]s]
  bootstrap_expect = %[12]d
  encrypt_file     = %[4]q
}
peer { bind = "%[2]s:7950" }
client {
  bind       = "%[2]s:7960"
  token_file = %[5]q
}
tls {
  ca_file   = %[6]q
  cert_file = %[7]q
  key_file  = %[8]q
}
group %[9]q {
  engine  = %[10]q
  machine = "builtin:kv"
  replicas = %[12]d
  options = { %[11]s }
}
`

// diarchySystem is some agents with one group.
type diarchySystem struct {
	hub       *hub
	secrets   secrets
	transport *http.Transport
	clients   []*client.Client
}

func newDiarchy(h *hub, s secrets, k kind, dir string) (*diarchySystem, error) {
	var join, options []string
	for i := range h.nodes {
		join = append(join, fmt.Sprintf(`"%s:7946"`, ip(i)))
	}
	for _, option := range k.options {
		key, value, _ := strings.Cut(option, "=")
		options = append(options, fmt.Sprintf("%s = %q", key, value))
	}
	for i := range h.nodes {
		text := fmt.Appendf(nil, nodeConfig, i, ip(i), strings.Join(join, ", "), s.gossipKey(), s.tokenFile(),
			s.ca(), s.cert(i), s.key(i), group, k.engine, strings.Join(options, ", "), h.nodes)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("n%d.hcl", i)), text, 0o600); err != nil {
			return nil, err
		}
	}
	return &diarchySystem{hub: h, secrets: s, transport: &http.Transport{DialContext: h.dial, TLSClientConfig: s.tls(), ForceAttemptHTTP2: true}}, nil
}

func clientAddr(node int) string { return fmt.Sprint(ip(node), ":7960") }

func (d *diarchySystem) args(node int) []string {
	return []string{"agent", "-c", fmt.Sprintf("n%d.hcl", node)}
}

// Do sends a request with the token.
func (d *diarchySystem) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("Authorization", "Bearer "+d.secrets.token)
	return d.transport.RoundTrip(r)
}

// rpc returns a client that asks only one node, and only once.
func (d *diarchySystem) rpc(node int) pb.DiarchyClient {
	return pb.NewDiarchyClient(d, "https://"+clientAddr(node))
}

func (d *diarchySystem) status(ctx context.Context, node int) (status, error) {
	a, err := d.rpc(node).GroupStatus(ctx, &pb.GroupStatusRequest{Group: group, Local: true})
	if err != nil {
		return status{}, err
	}
	if len(a.GetReplicas()) != 1 {
		return status{}, errors.New("it has no replica")
	}
	r := a.GetReplicas()[0]
	return status{
		leads: r.GetLeader() == r.GetNode(), knowsLeader: r.GetLeader() != "",
		term: r.GetTerm(), first: r.GetFirst(), applied: r.GetApplied(),
	}, nil
}

func (d *diarchySystem) moveLeader(ctx context.Context, from, to int) error {
	_, err := d.rpc(from).PlaceLeader(ctx, &pb.PlaceLeaderRequest{Group: group, Node: fmt.Sprint("n", to)})
	return err
}

func (d *diarchySystem) connect(node int) (store.Store, error) {
	config := client.Config{Dial: d.hub.dial}
	for i := range d.hub.nodes {
		config.Addresses = append(config.Addresses, clientAddr((node+i)%d.hub.nodes))
	}
	return d.client(config)
}

// connectOnly returns a client in a node's zone that reaches only this node. If it could reach the leader too, it
// would be beside both.
func (d *diarchySystem) connectOnly(node int) (store.Store, error) {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != clientAddr(node) {
			return nil, errors.New("not reachable, so that the client stays with its node")
		}
		return d.hub.dial(ctx, network, addr)
	}
	return d.client(client.Config{Addresses: []string{clientAddr(node)}, Zone: fmt.Sprint("z", node), Dial: dial})
}

func (d *diarchySystem) client(config client.Config) (store.Store, error) {
	config.TLS, config.Token, config.SessionsMax = d.secrets.tls(), d.secrets.token, crowdMax/256
	c, err := client.New(config)
	if err != nil {
		return store.Store{}, err
	}
	d.clients = append(d.clients, c)
	return store.Diarchy(c.Group(group)), nil
}

func (d *diarchySystem) close() {
	for _, c := range d.clients {
		_ = c.Close()
	}
	d.transport.CloseIdleConnections()
}
