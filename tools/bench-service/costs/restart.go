//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// slowMachine sleeps in place of computing, so that the figure does not depend on the processors.
const slowMachine = `import time
from dataclasses import dataclass
from diarchy.plugin import Machine, command, serve

@dataclass
class Slow(Machine):
    name = "slow"
    done: int = 0

    @command
    def work(self) -> None:
        time.sleep(0.02)
        self.done += 1

if __name__ == "__main__":
    serve(Slow)
`

// withGroup runs a function with a group on three nodes.
func (b *bench) withGroup(ctx context.Context, engine, blocks string, f func(*dev.Cluster, *client.Group) error) error {
	dir, err := os.MkdirTemp(b.dir, "nodes-")
	if err != nil {
		return err
	}
	blocks += fmt.Sprintf("group \"g\" {\n  engine = %q\n  machine = %q\n  replicas = 3\n}\n", engine, "plugin:slow")
	cl, err := dev.NewCluster(dev.ClusterConfig{Binary: b.diarchy, Dir: dir, Nodes: 3, Blocks: blocks, AnyPorts: true, OwnTimeouts: true})
	if err != nil {
		return err
	}
	defer cl.Kill()
	if err := cl.Start(ctx); err != nil {
		return err
	}
	c, err := client.New(client.Config{Addresses: cl.ClientAddrs()})
	if err != nil {
		return err
	}
	defer c.Close()
	return f(cl, c.Group("g"))
}

func (b *bench) buildSlowMachine(ctx context.Context) (block string, _ error) {
	if _, err := b.command(ctx, b.diarchy, "plugin", "new", "slow", "--lang", "python"); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(b.dir, "slow", "machine.py"), []byte(slowMachine), 0o600); err != nil {
		return "", err
	}
	path := filepath.Join(b.dir, "program")
	if _, err := b.command(ctx, b.diarchy, "plugin", "build", "slow", "--out", path); err != nil {
		return "", err
	}
	program, err := os.ReadFile(path)
	return dev.PluginBlock("slow", path, fmt.Sprintf("%x", sha256.Sum256(program)), nil), err
}

// restart kills all nodes at a bad moment: 9 s after the first snapshot that follows a minute of work, or after 80 s.
func (b *bench) restart(ctx context.Context) error {
	block, err := b.buildSlowMachine(ctx)
	work := []byte(`{"work":{}}`)
	for i := 0; err == nil && i < len(b.engines); i++ {
		err = b.withGroup(ctx, b.engines[i], block, func(cl *dev.Cluster, g *client.Group) error {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
			defer cancel()
			if err := workUntilSnapshotIsNear(ctx, g, work); err != nil {
				return err
			}
			for _, n := range cl.Nodes {
				n.Process().Kill()
			}
			began := time.Now()
			if err := cl.Start(ctx); err != nil {
				return err
			}
			if _, err := g.Propose(ctx, work); err != nil {
				return err
			}
			fmt.Printf("%s: serves %.1f s after a restart\n", b.engines[i], time.Since(began).Seconds())
			return nil
		})
	}
	return err
}

func workUntilSnapshotIsNear(ctx context.Context, g *client.Group, work []byte) error {
	began, snapshot := time.Now(), uint64(0)
	for end, watches := began.Add(80*time.Second), true; time.Now().Before(end); {
		for range 10 {
			if _, err := g.Propose(ctx, work); err != nil {
				return err
			}
		}
		s, err := g.Status(ctx)
		if err != nil {
			return err
		}
		newest := s.GetReplicas()[0].GetSnapshot()
		if watches && newest != snapshot && time.Since(began) > time.Minute {
			end, watches = time.Now().Add(9*time.Second), false
		}
		snapshot = newest
	}
	return nil
}
