//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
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
		first = fill{"machine.go", map[string]string{
			"\tTake *Take `":        "\tFill *struct{ Start int } `json:\"fill,omitempty\"`\n",
			"\tcase c.Take != nil:": "\tcase c.Fill != nil:\n\t\t_, err := tx.Exec(`" + sqlFill + "`, c.Fill.Start)\n\t\treturn Stock{}, err\n",
		}}
		endOfSteps, step = "}\n\n// A Command is", "\t{SQL: %q},\n"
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

// runSQL prints the table for machines on SQLite. Its sizes are megabytes of rows.
func (b *bench) runSQL(ctx context.Context, languages, sizes []string) error {
	fmt.Println("| Language | Rows, MB | Longest write, 3 replicas | Longest write, 1 replica | Memory at its peak, MiB | Restart |" +
		" Deploy: no step | a column | an index | More disk in a deploy, MB | Check of 3 replicas | Longest write in it |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|---|---|---|")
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
			megabytes, err := strconv.Atoi(size)
			if err != nil || megabytes < 2 {
				return fmt.Errorf("-megabytes: %q is not a number from 2 on", size)
			}
			r, err := b.measure(ctx, blocks, megabytes*1e6/sqlRowBytes)
			if err != nil {
				return fmt.Errorf("%s with %d MB: %w", language, megabytes, err)
			}
			fmt.Printf("| %s | %d | %.2f s | %.2f s | %d | %.1f s | %.2f s | %.2f s | %.2f s | %d | %.1f s | %.2f s |\n", language, megabytes,
				r.waitOfThree.Seconds(), r.waitOfOne.Seconds(), r.peak>>20, r.restart.Seconds(),
				r.deploys[0].Seconds(), r.deploys[1].Seconds(), r.deploys[2].Seconds(), r.upgradeDisk/1e6,
				r.check.Seconds(), r.waitInCheck.Seconds())
		}
	}
	return nil
}

// measureDeploys finds the longest write during each deploy of sqlEdits. It lasts until all replicas have written the
// state from before, and capture nothing more.
func (r *row) measureDeploys(ctx context.Context, g *group) (err error) {
	for i := 0; i < len(r.deploys) && err == nil; i++ {
		machine := fmt.Sprint("plugin:stock@", i+2)
		r.deploys[i], err = g.longestWrite(ctx, 0, func(ctx context.Context) error {
			disk, err := diskTaken(ctx, g.dir, func() error {
				_, err := g.Upgrade(ctx, machine)
				return err
			})
			if r.upgradeDisk = max(r.upgradeDisk, disk/int64(len(g.cluster.Nodes))); err != nil {
				return err
			}
			return g.awaitAll(ctx, func(r *pb.ReplicaStatus) bool { // the snapshot follows the backup at once
				m := r.GetMachine()
				return m.GetRuns() == machine && m.GetKept().GetFile() != "" && r.GetCaptureFor() == ""
			})
		})
	}
	return err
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
