//go:build unix

package cli

import (
	"errors"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestPages_long(t *testing.T)            { followPages(t, "go") }
func TestPages_long_python(t *testing.T)     { followPages(t, "python") }
func TestPages_long_typescript(t *testing.T) { followPages(t, "typescript") }

// followPages follows the pages that show a subject in all languages, each in a new project.
func followPages(t *testing.T, language string) {
	for _, name := range []string{"machines", "timers", "events", "calls", "invariants", "schema-change", "clients"} {
		t.Run(name, func(t *testing.T) {
			r := newReader(t, language)
			r.newProject("orders")
			if name == "machines" && language == "go" {
				r.beforeDevEnds = r.checkPluginCluster
			}
			r.follow(manualPage(t, "developing/"+name))
		})
	}
}

func TestReadmeMachine_extended(t *testing.T) {
	t.Parallel()
	r := newReader(t, "go")
	checkout, _ := filepath.Abs("../..") // whose packages are compiled already
	r.run("diarchy plugin new seats --source "+shellQuoted(checkout), "")
	r.follow(readme(t))
}

func TestTestClusterPage_long(t *testing.T) {
	r := newReader(t, "go")
	r.newProject("orders")
	r.follow(manualPage(t, "developing/test-cluster"))
}

func TestReadmeMachine_python(t *testing.T) {
	t.Parallel()
	newReader(t, "python").follow(readme(t))
}

func TestPythonClientPage_long_python(t *testing.T) {
	r := newReader(t, "python")
	r.newProject("orders") // for its copy of the package
	r.follow(manualPage(t, "developing/python-client"))
}

// checkPluginCluster checks some behaviour that the page does not describe.
func (r *reader) checkPluginCluster() {
	for _, engine := range engineNames() {
		group := "orders-" + engine
		if out, code := diarchy(r.t, "kv", "put", "a", "b", "--group", group, "--addr", r.devAddr); code != 2 || !strings.Contains(out, "not the key-value machine") {
			r.t.Errorf("a key-value command to another machine: exit code %d\n%s", code, out)
		}
		if got := must(r.t, "plugin", "info", "orders", "--addr", r.devAddr); !regexp.MustCompile(group + ` +\d+ +running`).MatchString(got) {
			r.t.Errorf("plugin info:\n%s", got)
		}
	}
	r.pageWrites()
	if _, err := os.Stat(filepath.Join(r.dir, "orders")); !errors.Is(err, os.ErrNotExist) {
		r.t.Errorf("'diarchy dev' has left its build in the project: %v", err)
	}
}

// pageWrites presses the first button of the live page. That button sends the machine's
// example commands to the group on each engine.
func (r *reader) pageWrites() {
	base := r.dev.await(r.t, `watch: (http://\S+/)`)[1]
	_, page := get(r.t, base)
	token := regexp.MustCompile(`name="token" value="(\w+)"`).FindStringSubmatch(page)
	if token == nil {
		r.t.Fatal("the page has no button")
	}
	answer, err := http.PostForm(base+"act", url.Values{"do": {"load"}, "token": {token[1]}})
	if err != nil || answer.StatusCode != http.StatusOK {
		r.t.Fatalf("the button failed: %v, %v", answer, err)
	}
	answer.Body.Close()
	for _, engine := range engineNames() {
		for end := time.Now().Add(eventually.Patience); !strings.Contains(must(r.t, "query", "orders-"+engine, `{"stock":{"item":"item 1"}}`, "--addr", r.devAddr), "changed"); {
			if time.Now().After(end) {
				r.t.Fatalf("no example has reached the group on %s", engine)
			}
		}
	}
}
