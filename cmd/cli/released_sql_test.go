//go:build unix

package cli

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

func TestReleasedSQL_long(t *testing.T) { sqlInGo.opensReleased(t, releasesWithSQL(t)) }

func TestNewestReleasedSQL_python(t *testing.T) {
	_, newest := splitNewest(releasesWithSQL(t))
	sqlInPython.opensReleased(t, newest, "deployed")
}

func TestOlderReleasedSQL_long_python(t *testing.T) {
	older, _ := splitNewest(releasesWithSQL(t))
	sqlInPython.opensReleased(t, older, "deployed")
}

func TestNewestReleasedSQL_typescript(t *testing.T) {
	_, newest := splitNewest(releasesWithSQL(t))
	sqlInTypeScript.opensReleased(t, newest)
}

func TestOlderReleasedSQL_long_typescript(t *testing.T) {
	older, _ := splitNewest(releasesWithSQL(t))
	sqlInTypeScript.opensReleased(t, older)
}

// releasesWithSQL are the releases that have machines on SQLite, deployed programs and a continuous backup.
func releasesWithSQL(t *testing.T) []string {
	all := promises.Releases(t)
	return all[slices.Index(all, "6e846194"):]
}

func splitNewest(releases []string) (older, newest []string) {
	return releases[:len(releases)-1], releases[len(releases)-1:]
}

// continuousIn is the block with which the releases were recorded.
func continuousIn(dir string) string {
	return fmt.Sprintf("backup {\n schedule = \"0 3 1 1 *\"\n to = %q\n continuous = true\n}\n", dir+"/backups")
}

// opensReleased gives the databases that record-sql.sh has made to the same source, built with today's library.
// A deployed group runs the program that the release has stored.
func (p sqlProject) opensReleased(t *testing.T, releases []string, deployed ...string) {
	t.Parallel()
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			root := tempHere(t)
			promises.Unpack(t, "sql-"+release, root)
			dir := filepath.Join(root, p.language)
			blocks := p.blocksFor(t, dir) + continuousIn(dir)
			flags, addr := soloFlags(t, dir+"/data")
			flags = append(flags, "-c", write(t, dir+"/node.hcl", blocks))
			groups := append([]string{"raft", "vsr"}, deployed...)

			databases, node := databasesIn(t, dir), start(t, nil, flags...)
			for _, group := range groups {
				hasInStock(t, addr, group, 107)
				must(t, "propose", group, `{"add":{"item":"item 0","count":1}}`, "--addr", addr)
			}
			awaitArchived(t, dir, 22, groups)
			_ = node.cmd.Process.Signal(syscall.SIGTERM)
			node.wait(t)
			if now := databasesIn(t, dir); !slices.Equal(now, databases) || len(now) != len(groups) {
				t.Errorf("the databases were %q, and are now %q: they were not opened, but built again", databases, now)
			}

			start(t, nil, flags...)
			for _, group := range groups {
				hasInStock(t, addr, group, 108)
			}
			must(t, "upgrade", "finish", "--addr", addr)
			for _, group := range groups {
				for until, count := range map[string]int{"20": 110, "latest": 108} {
					as := group + "-" + until
					must(t, "backup", "restore", dir+"/backups", "--group", group, "--until", until, "--as", as, "--addr", addr)
					hasInStock(t, addr, as, count)
				}
			}
		})
	}
}

// blocksFor builds the recorded machine of a directory, and returns the node's blocks "plugin" and "deploy".
func (p sqlProject) blocksFor(t *testing.T, dir string) string {
	project, settings, _ := p.create(t)
	source := readAll(t, filepath.Join(dir, filepath.Base(p.file)))
	write(t, filepath.Join(project, p.file), strings.Replace(source, "package main\n", "package machine\n", 1)) // Go's was in main up to c2e73090
	program, err := programAt(t.Context(), t.Output(), project, filepath.Join(dir, "bin"))
	if err != nil {
		t.Fatal(err)
	}
	sum, err := filehash.SHA256(program)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("plugin \"orders\" {\n path = %q\n sha256 = %q\n}\ndeploy {\n signers_file = %q\n %s\n}\n", program, sum, dir+"/signers", settings)
}

func databasesIn(t *testing.T, dir string) []string {
	files, err := filepath.Glob(dir + "/data/groups/*/replica/machine-*/*.db")
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func hasInStock(t *testing.T, addr, group string, count int) {
	t.Helper()
	var out string
	eventually.NoError(t, "group "+group+" answers", func() error {
		code := 0
		if out, code = diarchy(t, "query", group, `{"stock":{"item":"item 0"}}`, "--addr", addr); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	})
	if !regexp.MustCompile(fmt.Sprintf(`"count": ?%d\b`, count)).MatchString(out) {
		t.Errorf("group %s has %s, expected a count of %d", group, out, count)
	}
}
