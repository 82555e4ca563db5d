package main

//test:norace an example; what it uses is tested in the framework

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

// options has commands and queries for fsmtest, in addition to the machine's own
// examples.
var options = fsmtest.Options{
	Corpus: [][]byte{
		[]byte(`{"name":"apples","by":3}`), []byte(`{"name":"","by":3}`), []byte(`{"by":"3"}`),
		fmt.Appendf(nil, `{"name":"apples","by":%d}`, math.MaxInt64),
	},
	Queries: [][]byte{nil, []byte("apples")},
}

func inProcess() fsm.Factory {
	return fsmtest.InProcess(func() fsm.Machine { return NewCounter() })
}

// The same suite runs three times: on the machine itself, behind the plugin protocol,
// and on the built program as a node runs it.

func TestContract(t *testing.T) { fsmtest.Run(t, inProcess(), options) }

func TestContractBehindTheProtocol(t *testing.T) {
	fsmtest.Run(t, plugintest.Factory(t, inProcess()), options)
}

func TestProgram(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a program")
	}
	path := filepath.Join(t.TempDir(), "counter")
	if out, err := exec.Command("go", "build", "-o", path, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	t.Run("contract as a plugin", func(t *testing.T) { fsmtest.Run(t, plugin(t, path), options) })
	t.Run("usage when started by hand", func(t *testing.T) { startByHand(t, path) })
}

// plugin returns a factory that runs the program as a node does.
func plugin(t *testing.T, path string) fsm.Factory {
	t.Helper()
	run, err := os.MkdirTemp("", "counter") // short, because a socket's path has a length limit
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(run) })
	sum, err := plugins.Verify(plugins.Spec{Name: "counter", Path: path, AllowUnpinned: true})
	if err != nil {
		t.Fatal(err)
	}
	host, err := plugins.New(plugins.Options{RunDir: run, Specs: []plugins.Spec{{Name: "counter", Path: path, SHA256: sum}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := host.Close(); err != nil {
			t.Error(err)
		}
	})
	factory, err := host.Factory("counter")
	if err != nil {
		t.Fatal(err)
	}
	return factory
}

func TestCounterCounts(t *testing.T) {
	r := fsmtest.Start(t, plugintest.New(t, NewCounter()))
	for _, c := range []struct{ command, answer, refusal string }{
		{`{"name":"apples","by":3}`, `{"name":"apples","total":3}`, ""},
		{`{"name":"pears","by":2}`, `{"name":"pears","total":2}`, ""},
		{`{"name":"apples","by":-1}`, `{"name":"apples","total":2}`, ""},
		{`{"by":1}`, "", errNoName.Error()},
		{`3 apples`, "", "the command is no main.Add: it is not JSON"},
	} {
		answer, err := r.Propose(c.command)
		if refused := err != nil; answer != c.answer || refused != (c.refusal != "") || refused && err.Error() != c.refusal {
			t.Errorf("%s gave %q, %v", c.command, answer, err)
		}
	}
	if all, err := r.Query(""); err != nil || all != `{"apples":2,"pears":2}` {
		t.Errorf("all totals: %s, %v", all, err)
	}
	if _, err := r.Query("plums"); err == nil || !strings.Contains(err.Error(), "plums") {
		t.Errorf("an unknown counter: %v", err)
	}
}

func startByHand(t *testing.T, path string) {
	t.Helper()
	var output bytes.Buffer
	cmd := exec.Command(path)
	cmd.Stderr = &output
	var exit *exec.ExitError
	if err := cmd.Run(); !errors.As(err, &exit) || exit.ExitCode() != 2 {
		t.Errorf("%v, want exit status 2", err)
	}
	sum, err := plugins.Verify(plugins.Spec{Name: "counter", Path: path, AllowUnpinned: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Diarchy plugin", "diarchy dev --plugin " + path, sum, `machine = "plugin:counter"`} {
		if !strings.Contains(output.String(), want) {
			t.Errorf("%q is missing in its output:\n%s", want, &output)
		}
	}
}
