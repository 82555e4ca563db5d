//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/topology"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

const (
	etcd, vsr    = "etcd", "vsr"
	keys         = 1000
	settleWithin = time.Minute
)

// A kind is a system that takes part.
type kind struct {
	name, program string
	engine        string   // or "etcd"
	options       []string // of the engine, as KEY=VALUE
}

// kindsOf returns Diarchy's kinds first.
func kindsOf(programs, engines, etcdProgram string) (kinds []kind, err error) {
	for i, program := range strings.Split(programs, ",") {
		for name := range strings.SplitSeq(engines, ",") {
			words := strings.Split(name, "+")
			if strings.Contains(programs, ",") {
				name += fmt.Sprint(" ", i+1)
			}
			if words[0] == "" || words[0] == etcd {
				return nil, fmt.Errorf("-engines: %q is no engine of Diarchy", words[0])
			}
			kinds = append(kinds, kind{name, program, words[0], words[1:]})
		}
	}
	if etcdProgram != "" {
		kinds = append(kinds, kind{name: etcd, program: etcdProgram, engine: etcd})
	}
	for i, k := range kinds {
		if k.program, err = exec.LookPath(k.program); err != nil {
			return nil, err
		}
		if kinds[i].program, err = filepath.Abs(k.program); err != nil {
			return nil, err
		}
	}
	return kinds, nil
}

// diarchyKinds leaves out etcd.
func (b *bench) diarchyKinds() []kind {
	return slices.DeleteFunc(slices.Clone(b.kinds), func(k kind) bool { return k.engine == etcd })
}

// evenly returns three nodes that are equally far apart.
func evenly(rtt time.Duration) topology.Topology {
	return topology.Topology{Voters: []string{"a", "b", "c"}, RTT: func(_, _ string) float64 { return float64(rtt.Microseconds()) }}
}

func micros(us float64) time.Duration { return time.Duration(us * 1e3) }

// A system is what differs between Diarchy and etcd.
type system interface {
	// args returns the arguments of a node's process.
	args(node int) []string
	// status asks one node about itself.
	status(ctx context.Context, node int) (status, error)
	// connect returns a client that prefers a node.
	connect(node int) (store.Store, error)
	// connectOnly returns a client that sends everything to one node.
	connectOnly(node int) (store.Store, error)
	// moveLeader asks for another leader.
	moveLeader(ctx context.Context, from, to int) error
	// close closes all clients.
	close()
}

const noNode = -1

type status struct {
	leads, knowsLeader bool
	term               uint64
	first, applied     uint64 // positions in the log
}

// A cluster is the processes of one kind.
type cluster struct {
	kind
	system
	hub       *hub
	dir       string
	processes [nodesMax]*exec.Cmd
	// What settle has last found, and a client beside that leader.
	leader int
	term   uint64
	store  store.Store
}

// start starts a cluster of each kind, and waits until they work. The caller must stop the clusters, also after an error.
func (b *bench) start(ctx context.Context, kinds []kind, where topology.Topology) (all []*cluster, err error) {
	for _, k := range kinds {
		c := &cluster{kind: k, leader: noNode}
		if c.dir, err = os.MkdirTemp(b.dir, k.engine+"-"); err != nil {
			return all, err
		}
		if c.hub, err = newHub(where, b.mtu); err != nil {
			return all, err
		}
		all = append(all, c)
		if k.engine == etcd {
			c.system, err = newEtcd(c.hub, b.secrets)
		} else {
			c.system, err = newDiarchy(c.hub, b.secrets, k, c.dir)
		}
		if err != nil {
			c.system = nil
			return all, err
		}
	}
	err = together(all, func(_ int, c *cluster) error {
		for i := range c.hub.nodes {
			if err := c.startNode(i); err != nil {
				return err
			}
		}
		if err := c.settle(ctx); err != nil {
			return err
		}
		return c.store.Fill(ctx, keys, func() []byte { return store.Value })
	})
	return all, err
}

func (b *bench) stop(all []*cluster) {
	for _, c := range all {
		if c.system != nil {
			c.close()
		}
		for i := range c.hub.nodes {
			c.kill(i)
		}
	}
	_ = together(all, func(_ int, c *cluster) error { c.hub.close(); return nil })
	for _, c := range all {
		b.late.add(&c.hub.late)
		if !b.keep {
			_ = os.RemoveAll(c.dir)
		}
	}
}

// together calls f for all clusters at the same time.
func together(all []*cluster, f func(i int, c *cluster) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(all))
	for i, c := range all {
		wg.Go(func() {
			if err := f(i, c); err != nil {
				errs[i] = fmt.Errorf("%s: %w", c.name, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *cluster) logOf(node int) string { return filepath.Join(c.dir, fmt.Sprintf("n%d.log", node)) }

func (c *cluster) startNode(i int) error {
	log, err := os.OpenFile(c.logOf(i), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(c.program, c.args(i)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = c.dir, dev.PlainEnvironment(), log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := c.hub.sites[i].do(cmd.Start); err != nil {
		return err
	}
	c.processes[i] = cmd
	return nil
}

func (c *cluster) kill(i int) {
	if cmd := c.processes[i]; cmd != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		c.processes[i] = nil
	}
}

// follower returns a node that does not lead.
func (c *cluster) follower() int { return (c.leader + 1) % c.hub.nodes }

// settle waits until all nodes have the same term and a leader, and puts the client beside it.
func (c *cluster) settle(ctx context.Context) error {
	return await(ctx, 20*time.Millisecond, func(ctx context.Context) (err error) {
		leader, terms := noNode, map[uint64]bool{}
		for i := range c.hub.nodes {
			s, err := c.status(ctx, i)
			if err == nil && !s.knowsLeader {
				err = errors.New("it knows no leader")
			}
			if err != nil {
				return fmt.Errorf("node %d: %w; the end of its log:\n%s", i, err, (&dev.Node{Log: c.logOf(i)}).LastLines(5))
			}
			if terms[s.term] = true; s.leads {
				leader, c.term = i, s.term
			}
		}
		if leader == noNode || len(terms) > 1 {
			return errors.New("the nodes do not agree on a leader")
		}
		if leader != c.leader {
			if c.store, err = c.connect(leader); err != nil {
				return err
			}
			c.leader = leader
		}
		return nil
	})
}

// await repeats try until it succeeds. After settleWithin it returns the last error.
func await(ctx context.Context, pause time.Duration, try func(context.Context) error) error {
	for begin := time.Now(); ctx.Err() == nil; time.Sleep(pause) {
		once, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := try(once)
		cancel()
		if err == nil || time.Since(begin) > settleWithin {
			return err
		}
	}
	return ctx.Err()
}
