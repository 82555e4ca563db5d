//go:build unix

package pluginsuite

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

func TestNewProject_python(t *testing.T)                { inPython.newProject(t) }
func TestNewProject_typescript(t *testing.T)            { inTypeScript.newProject(t) }
func TestNewProjectInFull_long_python(t *testing.T)     { inPython.newProjectInFull(t, "python-client.md") }
func TestNewProjectInFull_long_typescript(t *testing.T) { inTypeScript.newProjectInFull(t) }

func (l language) guide() string { return "first-plugin-" + l.name + ".md" }

// followGuide makes the project of the guide, with the guide's changes.
func (l language) followGuide(t *testing.T) (binary, project string) {
	binary, project = filepath.Join(t.TempDir(), "diarchy"), filepath.Join(t.TempDir(), "my orders")
	check(t, program.Diarchy(binary))
	run(t, ".", "PATH=", binary, "plugin", "new", "orders", "--lang", l.name, "--dir", project)
	guide, err := os.ReadFile("../../docs/" + l.guide())
	check(t, err)
	l.edit(t, project, func(source string) string {
		for _, block := range strings.Split(string(guide), "```diff\n")[1:] {
			block, _, _ = strings.Cut(block, "```")
			var before, after string
			for line := range strings.Lines(block) {
				if after += line[1:]; line[0] != '+' {
					before += line[1:]
				}
			}
			if !strings.Contains(source, before) {
				t.Fatalf("the project lacks these lines of the guide:\n%s", before)
			}
			source = strings.Replace(source, before, after, 1)
		}
		return source
	})
	if out := l.test(t, project); !regexp.MustCompile(`Ran 2 tests|pass 2`).MatchString(out) {
		t.Fatal(out)
	}
	return binary, project
}

func (l language) edit(t *testing.T, project string, change func(string) string) {
	file := filepath.Join(project, l.source)
	source, err := os.ReadFile(file)
	check(t, err)
	check(t, os.WriteFile(file, []byte(change(string(source))), 0o600))
}

func (l language) newProject(t *testing.T) {
	t.Parallel()
	binary, project := l.followGuide(t)
	run(t, project, binary, "plugin", "verify", ".", "--n", "200", "--check", "deterministic")
}

// runOnDev runs the first program of a page beside 'diarchy dev'.
func (l language) runOnDev(t *testing.T, binary, project, page string, flags ...string) string {
	text, err := os.ReadFile("../../docs/" + page)
	check(t, err)
	node := start(t, project, append([]string{binary, "dev", "--any-ports"}, flags...)...)
	defer node.stop()
	addr := node.await(t, `DIARCHY_ADDR=([\d.:]+)[\s,]`)
	code := regexp.MustCompile("(?s)```" + l.fence + "\n(.*?)```").FindSubmatch(text)[1]
	return l.client(t, project, strings.ReplaceAll(string(code), "127.0.0.1:7960", addr))
}

// newProjectInFull also runs the first programs of other pages.
func (l language) newProjectInFull(t *testing.T, pages ...string) {
	binary, project := l.followGuide(t)
	run(t, project, binary, "plugin", "verify", ".", "--n", "10000")
	if out := l.runOnDev(t, binary, project, l.guide(), "--plugin", "."); len(regexp.MustCompile(`count'?: 3`).FindAllString(out, -1)) != 2 || strings.Count(out, "apples") != 2 {
		t.Errorf("the guide's client printed:\n%s", out)
	}
	for _, page := range pages {
		l.runOnDev(t, binary, project, page)
	}

	l.edit(t, project, strings.NewReplacer("count > ", "count - 1 > ").Replace)
	verify := exec.Command(binary, "plugin", "verify", ".", "--check", "invariants")
	verify.Dir = project
	if out, err := verify.CombinedOutput(); err == nil || !strings.Contains(string(out), "there are -1 of") {
		t.Errorf("a broken invariant gave %v:\n%s", err, out)
	}
}
