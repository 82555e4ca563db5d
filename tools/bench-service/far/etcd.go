//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// etcdSystem is some members of etcd.
type etcdSystem struct {
	hub              *hub
	secrets          secrets
	peers, endpoints []string
	askers           [nodesMax]clientv3.Maintenance
	clients          []*clientv3.Client
}

func newEtcd(h *hub, s secrets) (*etcdSystem, error) {
	e := &etcdSystem{hub: h, secrets: s}
	for i := range h.nodes {
		e.peers = append(e.peers, fmt.Sprintf("https://%s:2380", ip(i)))
		e.endpoints = append(e.endpoints, fmt.Sprintf("https://%s:2379", ip(i)))
		c, err := e.client(e.endpoints[i:])
		if err != nil {
			e.close()
			return nil, err
		}
		e.askers[i] = clientv3.NewMaintenanceFromMaintenanceClient(clientv3.RetryMaintenanceClient(c, c.ActiveConnection()), c)
	}
	return e, nil
}

func (e *etcdSystem) client(endpoints []string) (*clientv3.Client, error) {
	const pause = 100 * time.Millisecond // between attempts to reach a member that is starting
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: e.secrets.tls(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return e.hub.dial(ctx, "tcp", addr) }),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: pause, Multiplier: 1, MaxDelay: pause}, MinConnectTimeout: settleWithin}),
	}})
	if err == nil {
		e.clients = append(e.clients, c)
	}
	return c, err
}

func (e *etcdSystem) args(node int) []string {
	cert, key := e.secrets.cert(node), e.secrets.key(node)
	return append(store.EtcdArgs(node, fmt.Sprint("n", node), e.peers, e.endpoints),
		"--cert-file", cert, "--key-file", key, "--peer-cert-file", cert, "--peer-key-file", key, "--peer-trusted-ca-file", e.secrets.ca())
}

func (e *etcdSystem) status(ctx context.Context, node int) (status, error) {
	a, err := e.askers[node].Status(ctx, e.endpoints[node])
	if err != nil {
		return status{}, err
	}
	return status{leads: a.Leader == a.Header.MemberId, knowsLeader: a.Leader != 0, term: a.RaftTerm, applied: a.RaftAppliedIndex}, nil
}

// connect returns a client of only that member, because etcd's client does not look for the leader.
func (e *etcdSystem) connect(node int) (store.Store, error) {
	c, err := e.client(e.endpoints[node : node+1])
	return store.Etcd(c), err
}

func (e *etcdSystem) connectOnly(node int) (store.Store, error) { return e.connect(node) }

func (e *etcdSystem) moveLeader(ctx context.Context, from, to int) error {
	a, err := e.askers[to].Status(ctx, e.endpoints[to])
	if err == nil {
		_, err = e.askers[from].MoveLeader(ctx, a.Header.MemberId)
	}
	return err
}

func (e *etcdSystem) close() {
	for _, c := range e.clients {
		_ = c.Close()
	}
}
