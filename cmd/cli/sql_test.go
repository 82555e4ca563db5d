//go:build unix

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	agekeys "filippo.io/age"
	"github.com/chromedp/chromedp"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// An sqlProject says how to change the project of 'plugin new --state sql' in one language.
type sqlProject struct {
	language, file string
	// lastStep is the end of its migration, and step the format of another. "version" has a verb for the version.
	lastStep, step, version string
	// "waits" follows "take". It lets a take of the item "wait" wait, and one of "wake" answer that with a count of 7.
	take, waits string
	// prepare does what the language needs besides, and returns the settings of the nodes' block "deploy".
	prepare func(t *testing.T, dir string) (settings string)
}

var sqlInPython = sqlProject{
	"python", "machine.py", `without rowid""",`, "\n        %q,", `version = "%d"`,
	"def take(self, item: str, count: Count) -> Stock:", `
        if item == "wait":
            self.calls("all").wait()
        if item == "wake":
            self.answer(self.calls("all").pop(), Stock(7))
            return Stock()`,
	func(t *testing.T, _ string) string {
		interpreter, err := python.Interpreter(t.Context())
		if err != nil {
			t.Skip(err)
		}
		return fmt.Sprintf("python = %q", interpreter)
	},
}

var sqlInTypeScript = sqlProject{
	"typescript", "machine.ts", "without rowid`,", "\n    %q,", `version = "%d"`,
	"take = command(Order, ({ item, count }) => {", `
    if (item === "wait") this.calls("all").wait();
    if (item === "wake") return (this.answer(this.calls("all").shift()!, { count: 7 }), { count: 0 });`,
	func(t *testing.T, dir string) string {
		modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
		node, err := typescript.Interpreter(t.Context())
		if _, lacks := os.Stat(modules); cmp.Or(err, lacks) != nil {
			t.Skipf("needs Node, and 'npm ci' in sdks/typescript: %v, %v", err, lacks)
		}
		if err := typescript.CheckSQL(t.Context()); err != nil {
			t.Skip(err)
		}
		if err := errors.Join(os.Symlink(modules, dir+"/../node_modules"), os.Mkdir(dir+"/node_modules", 0o700), os.Symlink("../diarchy", dir+"/node_modules/diarchy")); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("node = %q", node)
	},
}

var sqlInGo = sqlProject{
	"go", "machine/machine.go", "without rowid`},", "\n\t{SQL: %q},", `Version: "%d"`,
	"o Order, by int) (Stock, error) {", `
	if o.Item == "wait" {
		return Stock{}, tx.Calls("all").Wait()
	} else if o.Item == "wake" {
		call, _ := tx.Calls("all").Next()
		tx.Answer(call.Index, Stock{Count: 7})
		return Stock{}, nil
	}`,
	func(*testing.T, string) string { return "" },
}

func TestSQLWithAllTools_long(t *testing.T)            { sqlInGo.try(t) }
func TestSQLWithAllTools_long_python(t *testing.T)     { sqlInPython.try(t) }
func TestSQLWithAllTools_long_typescript(t *testing.T) { sqlInTypeScript.try(t) }

const (
	goodStep    = "create table prices (item text primary key, cents integer); insert into prices select item, 250 from items order by item"
	failingStep = "create table none (n check (n = 0)); insert into none select count from items; delete from items" // only on real data
)

// create returns a new project, its nodes' settings, and a function that saves its second version with another step.
func (p sqlProject) create(t *testing.T) (dir, settings string, migrate func(step string)) {
	dir = filepath.Join(tempHere(t), "orders")
	must(t, "plugin", "new", dir, "--lang", p.language, "--state", "sql")
	file, settings := filepath.Join(dir, p.file), p.prepare(t, dir)
	edit(t, file, p.take, p.take+p.waits)
	first := readAll(t, file)
	return dir, settings, func(step string) {
		draft := write(t, filepath.Join(dir, ".draft"), first)
		edit(t, draft, p.lastStep, p.lastStep+fmt.Sprintf(p.step, step))
		edit(t, draft, fmt.Sprintf(p.version, 1), fmt.Sprintf(p.version, 2))
		if err := os.Rename(draft, file); err != nil {
			t.Fatal(err)
		}
	}
}

func (p sqlProject) try(t *testing.T) {
	t.Run("in production", p.operate)
	t.Run("a bad step", p.takeBack)
	t.Run("in and out", p.importAndShrink)
	t.Run("in dev", p.develop)
	t.Run("compare", func(t *testing.T) {
		dir, _, _ := p.create(t)
		c := start(t, []string{"TMPDIR=" + tempHere(t), "GOPROXY=off"}, "compare", "--machine", "plugin:"+dir, "--engines", "vsr", "--clients", "4", "--repeat", "1", "--duration", "1s")
		if code := c.wait(t); code != 0 {
			t.Errorf("exit code %d:\n%s", code, c.output())
		}
	})
}

func (p sqlProject) operate(t *testing.T) {
	dir, settings, migrate := p.create(t)
	s := newSite(t, settings)
	first := s.deploy(0, "created group orders", dir)
	s.allRun(first)
	waiter := start(t, nil, "propose", "orders", `{"take":{"item":"wait","count":1}}`, "--addr", strings.Join(s.ClientAddrs(), ","), "--ca-file", s.file("ca.pem"), "--timeout", "10m")
	var second string
	apples := s.underLoad(func() {
		migrate(failingStep)
		s.deploy(1, "CHECK constraint failed.*nothing was changed", dir)
		migrate(goodStep)
		s.deploy(0, "nothing was changed\nat the switch, commands will wait for [^\n]*\n0 of [1-9][0-9]* recent commands[^\n]*\n$", dir, "--dry-run")
		second = s.deploy(0, "group orders runs.*is kept in [^\n]*\n$", dir)
		s.allRun(second)
		s.expect(0, "", "group", "engine", "orders", "vsr")
	})
	s.expect(0, "calls that wait: 1;", "group", "state", "orders")
	for _, nodes := range [][]*dev.Node{s.Nodes[:1], s.Nodes[1:2], s.Nodes[2:], s.Nodes} {
		for _, n := range nodes {
			n.Process().Kill()
		}
		for _, n := range nodes {
			s.check(n.Start())
		}
		s.allRun(second)
	}
	s.expect(0, "", "propose", "orders", `{"take":{"item":"wake","count":1}}`)
	if code := waiter.wait(t); code != 0 || !regexp.MustCompile(`"count": ?7\b`).MatchString(waiter.output()) {
		t.Errorf("the call has ended with the exit code %d: %s", code, waiter.output())
	}

	const joined = "select item, count, cents, null, x'00ff' from items join prices using (item)"
	s.expect(0, fmt.Sprintf(`^item +count +cents .*\napples +%d +250 +NULL +x'00ff'\n$`, apples), "group", "select", "orders", joined)
	s.expect(0, fmt.Sprintf(`^apples\t%d\t250\t\\N\t\\x00ff\n$`, apples), "group", "select", "orders", joined, "--tsv")
	s.expect(2, "", "group", "select", "orders", "delete from items")
	s.expect(0, fmt.Sprintf(`"items": \[.*"count": %d,.*"cents": 250.*"diarchy_migrations"`, apples), "group", "state", "orders")
	s.endsAnEndlessStatement()

	s.expect(0, "", "group", "quota", "orders", "4KiB")
	s.expect(1, "quota", "propose", "orders", fmt.Sprintf(`{"add":{"item":%q,"count":1}}`, strings.Repeat("x", 5000)))
	s.expect(0, fmt.Sprintf(`"count": ?%d\b`, apples+1), "propose", "orders", addApple)

	s.expect(0, "", "group", "export", "orders", s.file("export"))
	s.expect(0, "", "plugin", "replay", s.file("export"), "deployed:orders", "--signers", s.file("signers"))
	s.turnsBackupsIntoFiles(dir)
}

// takeBack deploys a step that loses values all the same, and returns to the time before it.
func (p sqlProject) takeBack(t *testing.T) {
	dir, settings, migrate := p.create(t)
	s := newSite(t, settings)
	first := s.deploy(0, "created group orders", dir)
	s.expect(0, "", "propose", "orders", addApple)
	s.expect(0, "", "group", "snapshot", "save", "orders", s.file("backup"))
	migrate("update items set count = 0")
	s.deploy(1, `items.count \(1 of 1 values\).*--drop-field 'items.count'; nothing was changed`, dir)
	s.deploy(0, "commands will wait[^\n]*\n[^\n]* recent commands[^W]*$", dir, "--drop-field", "count", "--dry-run") // without a WARNING
	s.deploy(0, "is kept in", dir, "--drop-field", "count")
	s.expect(0, "", "propose", "orders", `{"add":{"item":"pears","count":1}}`)
	s.deploy(1, "migration 2 is missing.*diarchy group revert orders", "--back")
	s.expect(2, "runs 1 step on it again.*--confirm", "group", "snapshot", "restore", "orders", s.file("backup"))
	advice := s.expect(2, `discards 1 command\.`, "group", "revert", "orders")
	_, from, _ := strings.Cut(advice, "--from ")
	s.expect(0, "has returned to", "group", "revert", "orders", "--from", strings.Fields(from)[0], "--confirm", "orders")
	s.allRun(first)
	s.expect(0, "", "propose", "orders", addApple)
	s.expect(0, "^apples\t2\n$", "group", "select", "orders", "select item, count from items", "--tsv")
}

func (s *site) endsAnEndlessStatement() {
	const endless = "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n"
	args := []string{"group", "select", "orders", endless, "--addr", s.Nodes[0].ClientAddr(), "--ca-file", s.file("ca.pem")}
	if out, code := diarchy(s.t, append(args, "--timeout", "2s")...); code == 0 {
		s.t.Errorf("it has ended well: %s", out)
	}
	both := []*started{start(s.t, nil, args...), start(s.t, nil, args...)}
	eventually.True(s.t, "two statements keep a third out", func() bool {
		out, _ := diarchy(s.t, "group", "select", "orders", "select 1", "--addr", s.Nodes[0].ClientAddr(), "--ca-file", s.file("ca.pem"), "--timeout", "3s")
		return strings.Contains(out, "2 other statements")
	})
	s.expect(1, "not enough", "propose", "orders", `{"take":{"item":"pears","count":1}}`)
	for _, p := range both {
		s.check(p.cmd.Process.Signal(syscall.SIGINT))
		p.wait(s.t)
	}
	s.expect(0, "^7\n$", "group", "select", "orders", "select 7", "--tsv")
}

func (s *site) turnsBackupsIntoFiles(project string) {
	key, err := agekeys.GenerateX25519Identity()
	s.check(err)
	identity := write(s.t, s.file("identity"), key.String())
	s.expect(0, "", "backup", "save", s.file("cluster"), "--recipient", key.Recipient().String())
	s.expect(0, "verified +orders\n", "backup", "verify", s.file("cluster"), "--identity", identity)
	s.expect(0, "", "group", "snapshot", "save", "orders", s.file("group"))

	s.expect(1, "--identity", "backup", "sqlite", s.file("cluster"), project, s.file("1.db"), "--group", "orders")
	s.expect(1, "name a group", "backup", "sqlite", s.file("cluster"), project, s.file("1.db"), "--identity", identity)
	s.expect(1, "no state of a group", "backup", "sqlite", s.file("cluster"), project, s.file("1.db"), "--identity", identity, "--group", "other")
	s.expect(1, "keeps no database", "backup", "sqlite", s.file("group"), "builtin:kv", s.file("1.db"))
	s.expect(0, "has the state of group orders", "backup", "sqlite", s.file("cluster"), project, s.file("1.db"), "--identity", identity, "--group", "orders")
	s.expect(0, "has the state of group orders", "backup", "sqlite", s.file("group"), "deployed:orders", s.file("2.db"), "--signers", s.file("signers"))
	left, _ := filepath.Glob(s.file("*.db*"))
	for _, file := range left {
		if pages := readAll(s.t, file); len(left) != 2 || !strings.HasPrefix(pages, "SQLite format 3\x00") || !strings.Contains(pages, "apples") {
			s.t.Errorf("%s, of %q, begins with %.20q", file, left, pages)
		}
	}
}

func (p sqlProject) develop(t *testing.T) {
	dir, _, migrate := p.create(t)
	d := start(t, []string{"TMPDIR=" + tempHere(t), "GOPROXY=off"}, "dev", "--any-ports", "--nodes", "1", "--engine", "raft", "--plugin", dir)
	defer func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	}()
	s := openPage(t, browser(t), d.await(t, `(?s)watch: (http://\S+/).*Ctrl-C ends it`)[1])
	s.do(chromedp.EmulateViewport(1366, 800))
	s.send("propose", `{"add": {"item": "<i>apples", "count": 3}}`)
	s.shows("#tree table", "<i>apples")
	migrate(failingStep)
	d.await(t, "CHECK constraint failed")
	migrate(goodStep)
	d.await(t, "orders-raft was upgraded")
	s.shows("#tree", "cents")
	s.shows("#tree table", "<i>apples")
	s.silent()
}
