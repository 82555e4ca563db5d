//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

const (
	// fewNodes is the first size. The last of them is watched, and runs in the Unix group by which its packets are counted.
	fewNodes   = 10
	watchedGID = 4242

	settleTime = 35 * time.Second // until unused connections have closed
	idleTime   = 30 * time.Second // the longest period of a node's routine work
)

// A fleet is a cluster whose first three nodes have all replicas.
type fleet struct {
	*bench
	agents []*exec.Cmd
}

func addr(node, port int) string { return fmt.Sprintf("127.0.1.%d:%d", node, port) }

func (b *bench) grow(ctx context.Context) error {
	f := &fleet{bench: b}
	defer f.kill()
	rules := fmt.Sprintf("add table ip costs; add chain ip costs sent { type filter hook output priority 0; }; add rule ip costs sent meta skgid %d counter", watchedGID)
	if _, err := b.command(ctx, "nft", rules); err != nil {
		return err
	}
	if err := f.growTo(ctx, 3, 0); err != nil {
		return err
	}
	for _, engine := range b.engines {
		if _, err := b.command(ctx, b.diarchy, "group", "create", engine, "--engine", engine, "--addr", addr(1, 7960)); err != nil {
			return err
		}
	}
	if err := f.growTo(ctx, fewNodes, 0); err != nil {
		return err
	}
	if err := f.measureIdle(ctx); err != nil {
		return err
	}
	joining, joined := context.WithCancel(ctx)
	var writers errgroup.Group
	for _, engine := range b.engines {
		writers.Go(func() error { return writeUntil(joining, engine) })
	}
	err := f.growTo(ctx, b.nodes, time.Second)
	joined()
	if err := errors.Join(err, writers.Wait()); err != nil {
		return err
	}
	return f.measureIdle(ctx)
}

// growTo returns when all nodes are ready.
func (f *fleet) growTo(ctx context.Context, size int, pause time.Duration) error {
	first := len(f.agents) + 1
	for i := first; i <= size && notify.Sleep(ctx, pause); i++ {
		name := fmt.Sprint("n", i)
		agent := exec.Command(f.diarchy, "agent", "--name", name, "--data-dir", filepath.Join(f.dir, name), "--gossip-join", addr(1, 7946),
			"--gossip-bind", addr(i, 7946), "--peer-bind", addr(i, 7950), "--client-bind", addr(i, 7960))
		agent.Env, agent.SysProcAttr = dev.PlainEnvironment(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if i <= 3 {
			agent.Args = append(agent.Args, "--gossip-bootstrap-expect", "3")
		} else if i == fewNodes {
			agent.SysProcAttr.Credential = &syscall.Credential{Gid: watchedGID}
		}
		if err := agent.Start(); err != nil {
			return err
		}
		f.agents = append(f.agents, agent)
	}
	for i := first; i <= size; i++ {
		if _, err := f.command(ctx, f.diarchy, "ready", "--wait", "--timeout", "60s", "--addr", addr(i, 7960)); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) kill() {
	for _, agent := range f.agents {
		_ = agent.Process.Kill()
		_ = agent.Wait() // it reports the signal
	}
}

// writeUntil uses no session, so that no retry hides a write whose outcome is unknown.
func writeUntil(ctx context.Context, group string) error {
	c, err := client.New(client.Config{Addresses: []string{addr(1, 7960), addr(2, 7960), addr(3, 7960)}})
	if err != nil {
		return err
	}
	defer c.Close()
	writes, failed, longest := 0, 0, time.Duration(0)
	for ; notify.Sleep(ctx, 50*time.Millisecond); writes++ {
		began := time.Now()
		limited, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		if _, err := c.Group(group).ProposeWithoutSession(limited, kv.Put("key", nil, 0)); err != nil {
			failed++
		}
		cancel()
		longest = max(longest, time.Since(began))
	}
	fmt.Printf("%s: %d of %d writes have failed while nodes joined; the longest took %s\n", group, failed, writes, longest.Round(time.Millisecond))
	return nil
}

func (f *fleet) measureIdle(ctx context.Context) error {
	notify.Sleep(ctx, settleTime)
	proc := fmt.Sprint("/proc/", f.agents[fewNodes-1].Process.Pid)
	cpuBefore, packetsBefore, err := f.counters(ctx, proc)
	if err != nil {
		return err
	}
	began, descriptors := time.Now(), 0
	for time.Since(began) < idleTime && notify.Sleep(ctx, time.Second) {
		open, err := os.ReadDir(proc + "/fd")
		if err != nil {
			return err
		}
		descriptors = max(descriptors, len(open))
	}
	cpu, packets, err := f.counters(ctx, proc)
	if seconds := time.Since(began).Seconds(); err == nil {
		fmt.Printf("among %d nodes, an idle one without replicas takes %.2f %% of a core, sends %.1f packets a second, and has up to %d descriptors\n",
			len(f.agents), 100*(cpu-cpuBefore).Seconds()/seconds, float64(packets-packetsBefore)/seconds, descriptors)
	}
	return err
}

// counters returns the totals of the watched node.
func (f *fleet) counters(ctx context.Context, proc string) (cpu time.Duration, packets int, _ error) {
	threads, _ := filepath.Glob(proc + "/task/*/schedstat") // the pattern is valid
	if len(threads) == 0 {
		return 0, 0, fmt.Errorf("%s has no schedstat", proc)
	}
	for _, path := range threads {
		var ran int64
		text, err := os.ReadFile(path)
		if err == nil {
			_, err = fmt.Sscan(string(text), &ran)
		}
		if err != nil {
			return 0, 0, err
		}
		cpu += time.Duration(ran)
	}
	rule, err := f.command(ctx, "nft", "list chain ip costs sent")
	if _, count, _ := strings.Cut(rule, "packets"); err == nil {
		_, err = fmt.Sscan(count, &packets)
	}
	return cpu, packets, err
}
