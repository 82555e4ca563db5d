//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sys/unix"
)

const (
	// sqlRowBytes is what the quota counts for a row of sqlFill.
	sqlRowBytes = 200
	// sqlFill adds itemsOfFill rows from its parameter on. Half of each name is hard to compress.
	sqlFill = `with recursive n(i) as (select ?1 union all select i + 1 from n where i < ?1 + 9999) ` +
		`insert into items (item, count, changed) select printf('item %010d %016x%016x%016x%016x%016x%.60c', i, ` +
		`i * 48271 % 2147483647 * 4294967291, i * 69621 % 2147483647 * 4294967279, i * 16807 % 2147483647 * 4294967231, ` +
		`i * 39373 % 2147483647 * 4294967197, i * 40692 % 2147483647 * 4294967189, '.'), 1, '2026-01-01T00:00:00Z' from n`
	// sqlColumn takes SQLite no time, and sqlIndex reads and sorts all rows.
	sqlColumn = `alter table items add column note text not null default ''`
	sqlIndex  = `create index items_by_change on items (changed)`
	sqlMemory = "256MiB"
)

// sqlEdits returns the edits of a template for SQL, or nil for another language. The first adds the command "fill", the second
// nothing, and the others a migration each.
func sqlEdits(language string) []fill {
	var first fill
	var endOfSteps, step string
	switch language {
	case "go":
		first = fill{"machine/machine.go", map[string]string{
			"\t\tsqlite.OnQuery(": "\t\tsqlite.OnCommand(typed.Command[struct{ Start int }, Stock](\"fill\"), fill),\n",
			"func change(":        "func fill(tx *sqlite.Tx, f struct{ Start int }) (Stock, error) {\n\t_, err := tx.Exec(`" + sqlFill + "`, f.Start)\n\treturn Stock{}, err\n}\n\n",
		}}
		endOfSteps, step = "}\n\n// New returns", "\t{SQL: %q},\n"
	case "python":
		first = fill{"machine.py", map[string]string{"    @query": "    @command\n    def fill(self, start: int) -> None:\n" +
			"        self.db.execute(\"" + sqlFill + "\", (start,))\n\n"}}
		endOfSteps, step = "    )\n\n    @command\n    def add", "        %q,\n"
	case "typescript":
		first = fill{"machine.ts", map[string]string{"  stock = query(": "  fill = command(z.object({ start: z.int() }), ({ start }) =>\n" +
			"    void this.db.prepare(\"" + sqlFill + "\").run(start));\n\n"}}
		endOfSteps, step = "  ];\n\n  add = command(", "    %q,\n"
	default:
		return nil
	}
	migration := func(sql string) fill { return fill{first.file, map[string]string{endOfSteps: fmt.Sprintf(step, sql)}} }
	return []fill{first, {file: first.file}, migration(sqlColumn), migration(sqlIndex)}
}

// sqlParts are the events during which runSQL writes, in their order. The deploys build on each other.
var sqlParts = []sqlPart{
	{"backup", (*group).backUp},
	{"check", (*group).checkStates},
	{"deploy", deployOf("plugin:stock@2")},
	{"column", deployOf("plugin:stock@3")},
	{"index", deployOf("plugin:stock@4")},
	{"restart", nil},
}

type sqlPart struct {
	name string
	task func(*group, context.Context) error // nil for the restart, whose only write is the first one after it
}

// runSQL prints the table for machines on SQLite, a line for each part. Its sizes are megabytes of rows.
func (b *bench) runSQL(ctx context.Context, languages, sizes []string) error {
	for _, name := range b.parts {
		if !slices.ContainsFunc(sqlParts, func(p sqlPart) bool { return p.name == name }) {
			return fmt.Errorf("-parts: there is no part %q", name)
		}
	}
	fmt.Println("| Language | Rows, MB | Replicas | Part | Longest write | Steps and invariant | Takes | More disk, MB | Peak memory, MiB |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for _, language := range languages {
		edits := sqlEdits(language)
		if edits == nil {
			return fmt.Errorf("%s has no machine on SQLite here", language)
		}
		blocks, err := b.build(ctx, language, edits, "--state", "sql")
		if err != nil {
			return fmt.Errorf("%s: %w", language, err)
		}
		blocks = strings.ReplaceAll(blocks, "\n}\n", fmt.Sprintf("\n  limits { memory = %q }\n}\n", sqlMemory))
		for _, size := range sizes {
			if err := b.measureSQL(ctx, language, blocks, size); err != nil {
				return fmt.Errorf("%s with %s MB: %w", language, size, err)
			}
		}
	}
	return nil
}

func (b *bench) measureSQL(ctx context.Context, language, blocks, size string) error {
	megabytes, err := strconv.Atoi(size)
	if err != nil || megabytes < 2 {
		return errors.New("-megabytes takes numbers from 2 on")
	}
	measure := func(ctx context.Context, g *group) error {
		for _, part := range sqlParts {
			if !slices.Contains(b.parts, part.name) {
				continue
			}
			figures, err := part.measure(ctx, g)
			if err != nil {
				return fmt.Errorf("%s: %w", part.name, err)
			}
			fmt.Printf("| %s | %d | %d | %s | %s |\n", language, megabytes, len(g.cluster.Nodes), part.name, figures)
		}
		return nil
	}
	if b.three {
		err = b.withGroup(ctx, blocks, 3, megabytes*1e6/sqlRowBytes, measure)
	}
	if b.one && err == nil {
		err = b.withGroup(ctx, blocks, 1, megabytes*1e6/sqlRowBytes, measure)
	}
	return err
}

// measure returns the part's columns of the table.
func (p sqlPart) measure(ctx context.Context, g *group) (string, error) {
	if p.task == nil {
		took, err := g.restart(ctx)
		return fmt.Sprintf("| | %.1f s | |", took.Seconds()), err
	}
	var disk int64
	began := time.Now()
	longest, err := g.longestWrite(ctx, 0, func(ctx context.Context) (err error) {
		disk, err = diskTaken(ctx, g.dir, func() error { return p.task(g, ctx) })
		return err
	})
	if err != nil {
		return "", err
	}
	took := time.Since(began)
	status, err := g.Status(ctx)
	if err != nil {
		return "", err
	}
	machine := status.GetReplicas()[0].GetMachine()
	peak, err := memoryOf(int(machine.GetPid()), "VmHWM")
	if err != nil {
		return "", err
	}
	steps, err := g.timeOfSteps(machine.GetRuns())
	return fmt.Sprintf("%.2f s | %.2f s | %.0f s | %d | %d",
		longest.Seconds(), steps.Seconds(), took.Seconds(), disk/int64(len(g.cluster.Nodes))/1e6, peak>>20), err
}

// timeOfSteps returns the longest time that a replica has logged for a machine's new steps and its invariant.
func (g *group) timeOfSteps(machine string) (longest time.Duration, _ error) {
	line := regexp.MustCompile(`machine=` + regexp.QuoteMeta(machine) + ` steps=(\S+) invariant=(\S+)`)
	for _, node := range g.cluster.Nodes {
		log, err := os.ReadFile(filepath.Join(g.dir, node.Name, "node.log"))
		if err != nil {
			return 0, err
		}
		if found := line.FindSubmatch(log); found != nil {
			sum, err := time.ParseDuration(string(found[1]) + string(found[2])) // such as 1.5s20ms
			if err != nil {
				return 0, err
			}
			longest = max(longest, sum)
		}
	}
	return longest, nil
}

func (g *group) backUp(ctx context.Context) error {
	_, err := g.SaveSnapshot(ctx, io.Discard)
	return err
}

func (g *group) checkStates(ctx context.Context) error {
	found, err := g.CheckStates(ctx)
	hasFailed := func(r *pb.CheckedReplica) bool { return r.GetOutcome() != "agrees" && r.GetOutcome() != "sound" }
	if err == nil && slices.ContainsFunc(found.GetReplicas(), hasFailed) {
		return fmt.Errorf("not all replicas have passed: %v", found.GetReplicas())
	}
	return err
}

// deployOf returns an upgrade that lasts until all replicas have written the state from before it, and a snapshot.
func deployOf(machine string) func(*group, context.Context) error {
	return func(g *group, ctx context.Context) error {
		if _, err := g.Upgrade(ctx, machine); err != nil {
			return err
		}
		return g.awaitAll(ctx, func(r *pb.ReplicaStatus) bool { // the snapshot follows the backup at once
			m := r.GetMachine()
			return m.GetRuns() == machine && m.GetKept().GetFile() != "" && r.GetCaptureFor() == ""
		})
	}
}

// diskTaken returns by how much the free room of a directory's file system fell at most while a task ran. The sizes of
// files would miss those that are open and have no name.
func diskTaken(ctx context.Context, dir string, task func() error) (most int64, err error) {
	free := func() int64 {
		var s unix.Statfs_t
		err = errors.Join(err, unix.Statfs(dir, &s))
		return int64(s.Bfree) * int64(s.Bsize)
	}
	before, ended := free(), make(chan error, 1)
	go func() { ended <- task() }()
	for len(ended) == 0 && notify.Sleep(ctx, 20*time.Millisecond) {
		most = max(most, before-free())
	}
	return most, errors.Join(err, <-ended)
}
