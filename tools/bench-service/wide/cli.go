//go:build linux

package main

import (
	"context"
	"encoding/hex"
	"os"
	"os/exec"
	"strings"
)

func (c *diarchyCluster) cliAccess() access {
	// An argument cannot have every byte.
	text := func(value []byte) string { return hex.EncodeToString(value[:len(value)/2]) }
	return access{
		via: viaCLI, isProgram: true,
		put: func(ctx context.Context, key string, value []byte) error {
			return c.cli(ctx, "kv", "put", key, text(value))
		},
		putOnce: func(ctx context.Context, idempotencyKey, key string, value []byte) error {
			return c.cli(ctx, "kv", "put", key, text(value), "--idempotency-key", idempotencyKey)
		},
		get:  func(ctx context.Context, key string) error { return c.cli(ctx, "kv", "get", key) },
		lock: func(ctx context.Context) error { return c.cli(ctx, "lock", lockKey, "--", "true") },
		scan: func(ctx context.Context) (int, error) {
			out, err := command(ctx, c.root, c.env(), c.diarchy, "kv", "list", prefix)
			return strings.Count("\n"+out, "\n"+prefix), err
		},
		watch: func(ctx context.Context, n int) (int, error) { return c.follow(ctx, prefix, n, "kv", "watch", prefix) },
		consume: func(ctx context.Context, n int) (int, error) {
			return c.follow(ctx, eventPrefix, n, "consumer", "run", group, viaCLI, "--i-accept-loss")
		},
		backUp: func(ctx context.Context, file string) error {
			return c.cli(ctx, "group", "snapshot", "save", group, file+".cli")
		},
		restore: func(ctx context.Context, file string) error {
			return c.cli(ctx, "group", "snapshot", "restore", group, file, "--confirm", group)
		},
	}
}

func (c *diarchyCluster) cli(ctx context.Context, args ...string) error {
	_, err := command(ctx, c.root, c.env(), append([]string{c.diarchy}, args...)...)
	return err
}

// follow runs a command that does not end, until n of its lines have had the text.
func (c *diarchyCluster) follow(ctx context.Context, text string, n int, args ...string) (int, error) {
	cmd := exec.CommandContext(ctx, c.diarchy, args...)
	cmd.Env = append(os.Environ(), c.env()...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return 0, err
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	return countLines(out, text, n)
}
