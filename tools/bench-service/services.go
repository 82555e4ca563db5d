package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const startWithin = 30 * time.Second

// startEtcd starts etcd with its defaults. The client sends everything to the leader, because
// that is faster; etcd's own benchmark has an option for it. The client uses one connection:
// with 8 or 32 connections it was slower.
func startEtcd(ctx context.Context, o options, dir string) (s *service, err error) {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	tree, taken := dev.NewTree(), map[int]bool{}
	defer func() {
		if err != nil {
			tree.Kill()
		}
	}()
	s = &service{name: "etcd"}
	var peers, endpoints []string
	for range 3 {
		for _, urls := range []*[]string{&peers, &endpoints} {
			port, err := dev.Port(0, taken)
			if err != nil {
				return nil, err
			}
			*urls = append(*urls, "http://"+dev.Loopback(port))
		}
	}
	for i := range 3 {
		name := fmt.Sprintf("e%d", i)
		log, err := os.Create(filepath.Join(dir, name+".log"))
		if err != nil {
			return nil, err
		}
		defer log.Close()
		args := store.EtcdArgs(i, filepath.Join(dir, name), peers, endpoints)
		p, err := tree.Start(dev.Spec{Name: name, Path: o.etcd, Log: log, Args: args})
		if err != nil {
			return nil, err
		}
		s.pids = append(s.pids, p.PID())
	}
	leader, err := etcdLeader(ctx, endpoints)
	if err != nil {
		return nil, err
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{leader}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	s.Store = store.Etcd(c)
	s.stop = func() { c.Close(); tree.Kill() }
	s.waiter = func() (store.Waiter, error) { return store.EtcdWaiter(leader) }
	return s, nil
}

func etcdLeader(ctx context.Context, endpoints []string) (string, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return "", err
	}
	defer c.Close()
	for ctx.Err() == nil {
		for _, e := range endpoints {
			if a, err := c.Status(ctx, e); err == nil && a.Leader != 0 && a.Leader == a.Header.MemberId {
				return e, nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return "", fmt.Errorf("etcd has no leader: %w", ctx.Err())
}

// startDiarchy starts three nodes with one group for each engine.
func startDiarchy(ctx context.Context, o options, binary, dir string, i int) (out []*service, err error) {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	if binary, err = filepath.Abs(binary); err != nil {
		return nil, err
	}
	sum, err := filehash.SHA256(binary)
	if err != nil {
		return nil, err
	}
	blocks := fmt.Sprintf("plugin \"kv\" {\n  path = %s\n  sha256 = %q\n  args = [\"plugin-serve\", \"kv\"]\n}\n", dev.Quote(binary), sum)
	engines, machine := strings.Split(o.engines, ","), "plugin:kv"
	if o.builtin {
		machine = "builtin:kv"
	}
	if o.spikes != "" {
		if blocks, err = slowPlugin(); err != nil {
			return nil, err
		}
		machine = "plugin:slow"
	}
	for _, e := range engines {
		blocks += fmt.Sprintf("group %[1]q {\n  engine = %[1]q\n  machine = %[2]q\n  replicas = 3\n}\n", e, machine)
	}
	cl, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, Blocks: blocks, AnyPorts: true, OwnTimeouts: true})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			cl.Kill()
		}
	}()
	if err := cl.Start(ctx); err != nil {
		return nil, err
	}
	for _, e := range engines {
		status, err := cl.AwaitGroup(ctx, e, dev.AllRunning(3))
		if err != nil {
			return nil, err
		}
		leader, err := cl.Leader(status)
		if err != nil {
			return nil, err
		}
		name := "diarchy " + e
		if strings.Contains(o.diarchy, ",") {
			name += fmt.Sprintf(" %d", i+1)
		}
		s, err := connect(cl, name, e, "")
		if err != nil {
			return nil, err
		}
		s.waiter = func() (store.Waiter, error) { return store.DiarchyWaiter(leader.ClientAddr(), e) }
		out = append(out, s)
		if !o.followers {
			continue
		}
		if s, err = connect(cl, name+" forwarded", e, leader.ClientAddr()); err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	closeFirst := out[0].stop // the function "run" stops out[0] after all others
	out[0].stop = func() { closeFirst(); cl.Kill() }
	return out, nil
}

var errBlocked = errors.New("not reachable, so that the clients use a follower")

// connect makes a client that uses one group and cannot reach the blocked address.
func connect(cl *dev.Cluster, name, group, blocked string) (*service, error) {
	var pids []int
	config := client.Config{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == blocked {
			return nil, errBlocked
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
	for _, n := range cl.Nodes {
		pids = append(pids, n.Process().PID())
		config.Addresses = append(config.Addresses, n.ClientAddr())
	}
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	s := kvService(name, c, group, pids)
	s.group, s.addresses = c.Group(group), config.Addresses
	return s, nil
}

// kvService uses a group that runs the key-value machine.
func kvService(name string, c *client.Client, group string, pids []int) *service {
	return &service{name: name, Store: store.Diarchy(c.Group(group)), pids: pids, stop: func() { c.Close() }}
}
