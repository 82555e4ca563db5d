//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestSQLiteCommandsRefuseWrongArguments(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := write(t, filepath.Join(dir, "file"), "text")
	write(t, filepath.Join(dir, "a-wal"), "pages")
	write(t, filepath.Join(dir, "b-journal"), "pages")
	for args, want := range map[string]string{
		"sqlite DIR builtin:kv OUT --until=":                    "--until is empty",
		"sqlite DIR builtin:kv OUT --until latest":              "--until needs --group",
		"sqlite DIR builtin:kv OUT --any-version":               "need --until",
		"sqlite DIR builtin:kv OUT --until latest --group a":    "has no continuous backup",
		"sqlite DIR builtin:kv OUT --until yesterday --group a": "--until ",
		"sqlite DIR/file builtin:kv DIR/a":                      "a-wal belongs to an earlier database",
		"sqlite DIR/file builtin:kv DIR/b":                      "b-journal belongs to an earlier database",
		"from-sqlite DIR/none builtin:kv OUT":                   "no such file",
		"from-sqlite DIR/file builtin:kv OUT":                   "keeps no database",
		"from-sqlite DIR/file builtin:kv DIR/file":              "exists",
	} {
		words := strings.Fields(strings.NewReplacer("DIR", dir, "OUT", filepath.Join(dir, "out")).Replace(args))
		if out, code := diarchy(t, append([]string{"backup"}, words...)...); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d\n%s", args, code, out)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*")); len(left) != 3 || readAll(t, file) != "text" {
		t.Errorf("the directory has %q", left)
	}
}

// shell runs SQL in the sqlite3 shell.
func (s *site) shell(file, sql string) string {
	s.t.Helper()
	out, err := exec.CommandContext(s.t.Context(), "sqlite3", s.file(file), sql).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// loadFile imports a file, and returns the number after which the group's commands go on.
func (s *site) loadFile(file, project string) uint64 {
	s.t.Helper()
	s.expect(0, "group snapshot restore GROUP", "backup", "from-sqlite", s.file(file), project, s.file(file+".backup"))
	out := s.expect(0, `after number \d+`, "group", "snapshot", "restore", "orders", s.file(file+".backup"), "--confirm", "orders")
	number, err := strconv.ParseUint(regexp.MustCompile(`after number (\d+)`).FindStringSubmatch(out)[1], 10, 64)
	s.check(err)
	return number
}

// importAndShrink takes a file into a group and out again, and shrinks the replicas after a large delete.
func (p sqlProject) importAndShrink(t *testing.T) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip(err)
	}
	dir, settings, migrate := p.create(t)
	place := tempHere(t)
	// The settings stand at the end of the nodes' last block, so they can end it and begin another.
	s := newSite(t, settings+fmt.Sprintf("\n}\nbackup {\n schedule = \"@yearly\"\n to = %q\n continuous = true", place))
	s.deploy(0, "created group orders", dir)

	const rows = "select item, count, changed from items order by item"
	s.shell("in.db", `create table items (changed, item, count);
		with recursive n(i) as (select 1 union all select i + 1 from n where i < 4000)
		insert into items select printf('%.1000c', 'x'), 'item ' || i, i from n; insert into items values ('', 'debt', -1)`)
	s.expect(1, "CHECK constraint failed.*rowid = 4001", "backup", "from-sqlite", s.file("in.db"), dir, s.file("in.db.backup"))
	s.shell("in.db", "delete from items where count < 0")
	first := s.loadFile("in.db", dir)
	s.expect(0, "", "group", "snapshot", "save", "orders", s.file("saved"))
	s.expect(0, "", "backup", "sqlite", s.file("saved"), dir, s.file("out.db"))
	if s.shell("out.db", rows) != s.shell("in.db", rows) {
		t.Error("other rows have come out")
	}

	s.shell("out.db", "update items set count = 77, changed = '2026-01-31T12:00:00Z' where item = 'item 1'") // the machine in Go parses it
	if repaired := s.loadFile("out.db", dir); first == 0 || repaired <= first {
		t.Errorf("fencing tokens go on after %d, and then after %d", first, repaired)
	}
	s.expect(0, `"count": ?78\b`, "propose", "orders", `{"add":{"item":"item 1","count":1}}`)

	migrate("delete from items where item <> 'item 1'")
	s.deploy(0, "group orders runs", dir, "--drop-field", "items")
	apples := s.underLoad(func() {
		s.shrinks(4 << 20)
		s.expect(0, "", "group", "engine", "orders", "vsr")
		s.expect(0, "", "group", "place-leader", "orders", "--node", "n1") // which takes the leadership back whenever it can
		s.shrinks(0)
	})
	s.expect(0, "(agrees.*){3}", "group", "check", "orders")

	now := time.Now().UTC().Format(time.RFC3339Nano)
	s.expect(0, "", "propose", "orders", addApple)
	s.awaitFile(place, "latest", fmt.Sprintf("apples|%d\nitem 1|78\n", apples+1))
	s.awaitFile(place, now, fmt.Sprintf("apples|%d\nitem 1|78\n", apples))
}

// shrinks expects that each replica's files had at least so many bytes.
func (s *site) shrinks(before int64) {
	s.t.Helper()
	var shrunk []shrunkReplica
	out := s.expect(0, "bytes_after", "group", "shrink", "orders", "-o", "json")
	s.check(json.Unmarshal([]byte(out[strings.Index(out, "["):]), &shrunk))
	for _, r := range shrunk {
		if len(shrunk) != 3 || r.BytesBefore < before || r.BytesAfter > 256<<10 {
			s.t.Errorf("%+v, of %d replicas", r, len(shrunk))
		}
	}
}

// awaitFile waits until the continuous backup gives these items.
func (s *site) awaitFile(place, until, want string) {
	attempt := 0
	eventually.NoError(s.t, "the continuous backup has the commands", func() error {
		attempt++
		file := fmt.Sprintf("%.4s-%d.db", until, attempt)
		s.expect(0, "played up to .*has the state of group orders", "backup", "sqlite", place, "deployed:orders", s.file(file),
			"--group", "orders", "--until", until, "--signers", s.file("signers"))
		if got := s.shell(file, "select item, count from items order by item"); got != want {
			return fmt.Errorf("the items are %.200q", got)
		}
		return nil
	})
}
