//go:build unix

package main

import (
	"errors"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A reader follows a page of the documentation: it runs the commands in console blocks,
// and applies the changes in diff blocks.
type reader struct {
	t    *testing.T
	dir  string // the shell's working directory
	env  []string
	tmp  string
	dev  *started
	addr string // address of a node of 'diarchy dev'
	done int    // number of commands and changes so far
}

// TestFirstPlugin_long follows docs/first-plugin.md. The output must be the same as on the
// page, except for times.
func TestFirstPlugin_long(t *testing.T) {
	t.Parallel()
	tmp := tempHere(t)
	r := &reader{t: t, dir: tmp, tmp: tmp}
	r.env = append(os.Environ(), "PATH="+filepath.Dir(binary)+string(os.PathListSeparator)+os.Getenv("PATH"), "GOPROXY=off")
	blocks := regexp.MustCompile("(?s)```(console|diff)\n(.*?)```").FindAllStringSubmatch(readAll(t, "../../docs/first-plugin.md"), -1)
	for _, b := range blocks {
		if b[1] == "diff" {
			r.change(b[2])
			continue
		}
		for _, c := range strings.Split("\n"+b[2], "\n$ ")[1:] {
			command, output, _ := strings.Cut(c, "\n")
			r.run(command, strings.TrimSpace(output))
		}
	}
	if r.done < 10 || r.dev == nil {
		t.Fatalf("only %d steps were found: the format of the page may have changed", r.done)
	}
	r.checkPluginCluster()
	_ = r.dev.cmd.Process.Signal(syscall.SIGINT)
	r.dev.wait(t)
}

func (r *reader) run(command, output string) {
	r.t.Helper()
	r.done++
	if dir, ok := strings.CutPrefix(command, "cd "); ok {
		r.dir = filepath.Join(r.dir, dir)
		return
	}
	if args, ok := strings.CutPrefix(command, "diarchy dev "); ok {
		args = strings.ReplaceAll(args, "--plugin .", "--plugin "+r.dir)
		r.dev = start(r.t, []string{"TMPDIR=" + r.tmp}, append([]string{"dev", "--any-ports"}, strings.Fields(args)...)...)
		r.addr = r.dev.await(r.t, `DIARCHY_ADDR=(\S+)`)[1]
		r.env = append(r.env, "DIARCHY_ADDR="+r.addr)
		return
	}
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir, cmd.Env = r.dir, r.env
	out, err := cmd.CombinedOutput()
	if want := strings.HasPrefix(output, "Error:"); err != nil != want {
		r.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	if got := strings.TrimSpace(string(out)); output != "" && timeless(got) != timeless(output) {
		r.t.Errorf("%s printed\n%s\nthe page says\n%s", command, got, output)
	}
}

var times = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z|\d+\.\d+s`)

func timeless(s string) string { return times.ReplaceAllString(s, "TIME") }

// change applies a diff to the project. The page does not name the file to change, so it
// is the file that contains the diff's old lines.
func (r *reader) change(diff string) {
	r.t.Helper()
	r.done++
	var before, after string
	for line := range strings.Lines(diff) {
		if line[0] != '+' {
			before += line[1:]
		}
		if line[0] != '-' {
			after += line[1:]
		}
	}
	files, _ := filepath.Glob(filepath.Join(r.dir, "*.go"))
	inPython, _ := filepath.Glob(filepath.Join(r.dir, "*.py"))
	for _, f := range append(files, inPython...) {
		if text := readAll(r.t, f); strings.Count(text, before) == 1 {
			write(r.t, f, strings.Replace(text, before, after, 1))
			return
		}
	}
	r.t.Fatalf("no file has the lines that the page changes:\n%s", before)
}

// checkPluginCluster checks some behaviour that the page does not describe.
func (r *reader) checkPluginCluster() {
	for _, engine := range engineNames() {
		group := "orders-" + engine
		if out, code := diarchy(r.t, "kv", "put", "a", "b", "--group", group, "--addr", r.addr); code != 2 || !strings.Contains(out, "not the key-value machine") {
			r.t.Errorf("a key-value command to another machine: exit code %d\n%s", code, out)
		}
		if got := must(r.t, "plugin", "info", "orders", "--addr", r.addr); !regexp.MustCompile(group + ` +\d+ +running`).MatchString(got) {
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
		for end := time.Now().Add(eventually.Patience); !strings.Contains(must(r.t, "query", "orders-"+engine, "", "--addr", r.addr), "item 1"); {
			if time.Now().After(end) {
				r.t.Fatalf("no example has reached the group on %s", engine)
			}
		}
	}
}
