//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// command runs a program in a directory, and returns its standard output.
func command(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	return output(cmd)
}

func output(cmd *exec.Cmd) (string, error) {
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, strings.TrimSpace(said.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

func npmInstall(ctx context.Context, dir string) error {
	if _, err := command(ctx, dir, "npm", "install", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"); err != nil {
		return fmt.Errorf("the rows with TypeScript need Node 20 or later, npm and its registry: %w", err)
	}
	return nil
}

// unpackDebian unpacks a package below a directory, with those of its dependencies that the system lacks. That
// needs no root, starts no service, and leaves the system as it is.
func unpackDebian(ctx context.Context, dir, name string) error {
	plan, err := command(ctx, dir, "apt-get", "install", "--simulate", "--reinstall", "--no-install-recommends", name)
	if err != nil {
		return err
	}
	download := []string{"download"}
	for line := range strings.Lines(plan) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "Inst" {
			download = append(download, f[1])
		}
	}
	if _, err := command(ctx, dir, "apt-get", download...); err != nil {
		return err
	}
	archives, err := os.ReadDir(dir)
	for _, a := range archives {
		if err == nil && filepath.Ext(a.Name()) == ".deb" {
			_, err = command(ctx, dir, "dpkg-deb", "--extract", a.Name(), ".")
		}
	}
	return err
}
