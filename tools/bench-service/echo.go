package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// An echo server is a process that sends back what it receives. It shows how long the network and
// the wake-up of processes take, which no service can avoid. The row "chain" is an echo server that
// first sends each message to two more of these processes, one after the other, and waits for both.
// A linearizable read needs as many steps: the leader asks a follower, and then the plugin.

// serveEcho runs an echo server until its process is killed. The first address is its own, the
// others are those of the processes to ask before each answer.
func serveEcho(addrs []string) error {
	l, err := net.Listen("tcp", addrs[0])
	if err != nil {
		return err
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			var others []net.Conn
			for _, addr := range addrs[1:] {
				other, err := net.Dial("tcp", addr)
				if err != nil {
					return
				}
				defer other.Close()
				others = append(others, other)
			}
			b := make([]byte, 64<<10)
			for {
				n, err := c.Read(b)
				for _, other := range others {
					if err == nil {
						_, err = other.Write(b[:n])
					}
					if err == nil {
						_, err = io.ReadFull(other, b[:n])
					}
				}
				if err == nil {
					_, err = c.Write(b[:n])
				}
				if err != nil {
					return
				}
			}
		}()
	}
}

// startEchoes starts the echo servers and the limit servers (limit.go). Each client of an echo
// server uses a connection of its own.
func startEchoes(ctx context.Context, dir string) (out []*service, err error) {
	taken, tree := map[int]bool{}, dev.NewTree()
	defer func() {
		if err != nil {
			tree.Kill()
		}
	}()
	start := func(flag string, others ...string) (string, int, error) {
		port, err := dev.Port(0, taken)
		if err != nil {
			return "", 0, err
		}
		addr := dev.Loopback(port)
		own, err := os.MkdirTemp(dir, "limit-")
		if err != nil {
			return "", 0, err
		}
		args := []string{flag, strings.Join(append([]string{addr}, others...), ","), "-dir", own}
		p, err := tree.Start(dev.Spec{Name: fmt.Sprint("echo", port), Path: os.Args[0], Log: os.Stderr, Args: args})
		if err != nil {
			return "", 0, err
		}
		return addr, p.PID(), awaitPort(ctx, addr)
	}
	first, pid1, err := start("-serve-echo")
	if err != nil {
		return nil, err
	}
	second, pid2, err := start("-serve-echo")
	if err != nil {
		return nil, err
	}
	chain, pid3, err := start("-serve-echo", first, second)
	if err != nil {
		return nil, err
	}
	out = []*service{
		echoClient(ctx, "echo", first, []int{pid1}, tree.Kill),
		echoClient(ctx, "chain", chain, []int{pid1, pid2, pid3}, func() {}),
	}
	third, pid4, err := start("-serve-limit-follower")
	if err != nil {
		return nil, err
	}
	fourth, pid5, err := start("-serve-limit-follower")
	if err != nil {
		return nil, err
	}
	for _, others := range [][]string{nil, {first, second, third, fourth}} {
		addr, pid, err := start("-serve-limit", others...)
		if err != nil {
			return nil, err
		}
		name, pids := "limit", []int{pid}
		if others != nil {
			name, pids = "limit, steps", []int{pid, pid1, pid2, pid4, pid5}
		}
		s, err := limitClient(name, addr, pids)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

// awaitPort waits until a process accepts connections.
func awaitPort(ctx context.Context, addr string) error {
	for {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			return c.Close()
		}
		if ctx.Err() != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func echoClient(ctx context.Context, name, addr string, pids []int, stop func()) *service {
	conns := sync.Pool{New: func() any {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil
		}
		return c
	}}
	send := func(_ context.Context, key string, value []byte) error {
		c, ok := conns.Get().(net.Conn)
		if !ok {
			return errors.New("no connection to the echo server")
		}
		defer conns.Put(c)
		b := fmt.Appendf(nil, "%s%s", key, value)
		if _, err := c.Write(b); err != nil {
			return err
		}
		_, err := io.ReadFull(c, b)
		return err
	}
	get := func(ctx context.Context, key string) error { return send(ctx, key, nil) }
	return &service{name: name, Store: store.Store{Put: send, Get: get}, pids: pids, stop: stop}
}
