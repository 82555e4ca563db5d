//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/sdks/python"
)

// items is the table of the project from 'diarchy plugin new --state sql'.
const items = `create table items (
	item text primary key, count integer not null check (count >= 0), changed text not null) strict, without rowid;`

// measureSQL turns a file with random keys into a backup, and that into a file again. It also restores the backup
// into a group, and deploys a new version there.
func (b *bench) measureSQL(ctx context.Context, n int) error {
	dir, err := os.MkdirTemp(b.dir, "sql-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	timed := func(args ...string) (took float64) {
		if err == nil {
			took, err = seconds(func() error { _, err := command(ctx, dir, nil, args...); return err })
		}
		return took
	}
	timed("sqlite3", "in.db", fmt.Sprintf(`create table items (item, count, changed);
		insert into items select hex(randomblob(16)), value, datetime() from generate_series(1, %d)`, n))
	sorted := timed("sqlite3", "copy.db", "attach 'in.db' as source;"+items+"insert into items select * from source.items order by 1")
	timed("sqlite3", "copy.db", ".output dump.sql", ".dump")
	loaded := timed("sqlite3", "loaded.db", ".read dump.sql")
	timed("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key")
	if err != nil {
		return err
	}
	for _, language := range b.languages {
		var program, count string
		if program, err = b.sqlProgram(ctx, language); err != nil {
			return err
		}
		backup, out := language+".backup", language+".db"
		in := timed(b.diarchy, "backup", "from-sqlite", "in.db", program, backup)
		back := timed(b.diarchy, "backup", "sqlite", backup, program, out)
		if err == nil {
			count, err = command(ctx, dir, nil, "sqlite3", out, "select count(*) from items")
		}
		if rows, _ := strconv.Atoi(strings.TrimSpace(count)); err == nil {
			err = expectCount(out, rows, n)
		}
		if err != nil {
			return err
		}
		via := viaCLI + ", with a plugin in " + language
		b.table.add(row{feature: "backup from-sqlite", via: via, unit: "s", reference: "sqlite3, a sorted copy"}, in, sorted)
		b.table.add(row{feature: "backup sqlite", via: via, unit: "s", reference: "sqlite3, loading a dump"}, back, loaded)
		for _, engine := range b.engines {
			err := b.deploy(ctx, dir, engine, program, backup, func(feature, _ string, figure float64) {
				b.table.add(row{feature: feature, via: via + ", on " + engine, unit: "s", reference: "sqlite3, loading a dump three times"}, figure, 3*loaded)
			})
			if err != nil {
				return fmt.Errorf("%s on %s: %w", language, engine, err)
			}
		}
	}
	return nil
}

// deploy measures on three new nodes. The directory has the backup and a signing key.
func (b *bench) deploy(ctx context.Context, dir, engine, program, backup string, note noter) error {
	key, signers := filepath.Join(dir, "key"), filepath.Join(dir, "signers")
	public, err := os.ReadFile(key + ".pub")
	if err == nil {
		err = os.WriteFile(signers, append([]byte("stock "), public...), 0o600)
	}
	if err != nil {
		return err
	}
	home := filepath.Join(dir, "nodes")
	defer os.RemoveAll(home)
	block := "deploy {\n  signers_file = " + dev.Quote(signers) + "\n"
	if path, err := exec.LookPath("node"); err == nil {
		block += "  node = " + dev.Quote(path) + "\n"
	}
	if path, err := python.Interpreter(ctx); err == nil {
		block += "  python = " + dev.Quote(path) + "\n"
	}
	c, err := b.newNodes(home, block+"}\n")
	if err != nil {
		return err
	}
	defer c.kill()
	deploy := []string{"deploy", program, "--group", "stock", "--name", "stock", "--key", key, "--skip-verify"}
	s := steps{note: note, wanted: everything, err: c.nodes.Start(ctx)}
	if s.err == nil {
		s.err = c.cli(ctx, append(deploy, "--version", "1", "--engine", engine, "--for-restore")...)
	}
	s.time("restore a group on SQLite", viaCLI, func() error {
		return c.cli(ctx, "group", "snapshot", "restore", "stock", filepath.Join(dir, backup), "--confirm", "stock")
	})
	s.time("deploy to it, with the trial", viaCLI, func() error { return c.cli(ctx, append(deploy, "--version", "2")...) })
	return s.err
}

// sqlProgram returns the built project from 'diarchy plugin new --state sql'.
func (b *bench) sqlProgram(ctx context.Context, language string) (string, error) {
	project := filepath.Join(b.dir, language)
	program := filepath.Join(project, "program")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	if _, err := command(ctx, b.dir, nil, b.diarchy, "plugin", "new", "stock", "--dir", project, "--lang", language, "--state", "sql"); err != nil {
		return "", err
	}
	steps := [][]string{{b.diarchy, "plugin", "build", ".", "--out", program}}
	switch language {
	case "go":
		steps = [][]string{{"go", "build", "-trimpath", "-o", program, "."}}
	case "typescript":
		steps = [][]string{{"npm", "install", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"}, steps[0]}
	}
	for _, step := range steps {
		if _, err := command(ctx, project, nil, step...); err != nil {
			return "", err
		}
	}
	return program, nil
}
