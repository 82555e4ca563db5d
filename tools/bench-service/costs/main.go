//go:build linux

// Command costs measures what a cluster costs as it ages and grows, with default settings. 'make bench-costs' starts it,
// and docs/performance/operations.md has the method and the figures. It needs root, iproute2, nftables, and Python with grpcio.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
)

type bench struct {
	diarchy, dir string
	engines      []string
	nodes        int
}

// insideVariable is set for the process that has a network namespace of its own.
const insideVariable = "BENCH_COSTS_INSIDE"

func main() {
	runtime.LockOSThread() // a child is told that its parent has died when the thread that started it ends
	var b bench
	flag.StringVar(&b.diarchy, "diarchy", "", "absolute path of the program diarchy")
	flag.IntVar(&b.nodes, "nodes", 60, "the size to which a cluster of 10 grows, at most 250")
	engines := flag.String("engines", "raft,vsr", "the engines")
	parts := flag.String("parts", "restart,nodes", "what to measure")
	flag.Parse()
	b.engines = strings.Split(*engines, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx, strings.Split(*parts, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "bench-costs:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context, parts []string) (err error) {
	if b.diarchy == "" || b.nodes < fewNodes || b.nodes > 250 {
		return errors.New("-diarchy must be set, and -nodes must be from 10 to 250")
	}
	if os.Getenv(insideVariable) == "" {
		self := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
		self.Env, self.Stdout, self.Stderr = append(os.Environ(), insideVariable+"=1"), os.Stdout, os.Stderr
		self.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGTERM}
		self.Cancel = func() error { return self.Process.Signal(syscall.SIGTERM) }
		return self.Run()
	}
	if b.dir, err = os.MkdirTemp("", "bench-costs-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if _, err := b.command(ctx, "ip", "link", "set", "lo", "up"); err != nil {
		return err
	}
	for _, name := range parts {
		part := map[string]func(context.Context) error{"restart": b.restart, "nodes": b.grow}[name]
		if part == nil {
			return fmt.Errorf("-parts: there is no part %q", name)
		}
		if err := part(ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (b *bench) command(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = b.dir
	said, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, said)
	}
	return string(said), nil
}
