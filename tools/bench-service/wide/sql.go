//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// items is the table of the project from 'diarchy plugin new --state sql'.
const items = `create table items (
	item text primary key, count integer not null check (count >= 0), changed text not null) strict, without rowid;`

// measureSQL turns a file with random keys into a backup, and that into a file again.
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
		via := "the CLI, with a plugin in " + language
		b.table.add(row{feature: "backup from-sqlite", via: via, unit: "s", reference: "sqlite3, a sorted copy"}, in, sorted)
		b.table.add(row{feature: "backup sqlite", via: via, unit: "s", reference: "sqlite3, loading a dump"}, back, loaded)
	}
	return nil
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
