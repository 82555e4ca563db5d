//go:build unix

package plugins_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
)

// The built-in machine must also pass the suite as a plugin, in its own process.
// Packages fsm/kv and plugintest run the same suite in one process.
func TestBuiltInMachineAsPlugin_extended(t *testing.T) {
	options := fsmtest.Options{
		Corpus:  [][]byte{kv.Put("a", []byte("1"), 0), kv.Add("n", 3), kv.Append("a", []byte("2")), kv.CAS("a", 1, []byte("3"), 0), kv.Delete("b"), kv.Put("ttl", nil, 1)},
		Queries: [][]byte{kv.GetQuery("a"), kv.GetQuery("n"), kv.ListQuery(kv.List{})},
	}
	for name, grpcOnly := range map[string]bool{"in its own process": false, "in its own process, over gRPC": true} {
		t.Run(name, func(t *testing.T) {
			h, f := factoryWith(t, plugins.Options{Specs: []plugins.Spec{role(t, "kv")}, GRPCOnly: grpcOnly})
			fsmtest.Run(t, f, options)
			if left := h.Status(); len(left) > 0 {
				t.Errorf("left running: %v", left)
			}
		})
	}
}

// The lane is a connection that carries batches without gRPC. The plugin removes the lane's socket
// file when the host has connected to the lane.
func TestGRPCOnlyDisablesTheLane(t *testing.T) {
	for _, grpcOnly := range []bool{false, true} {
		dir := runDir(t)
		_, f := factoryWith(t, plugins.Options{RunDir: dir, Specs: []plugins.Spec{role(t, "probe")}, GRPCOnly: grpcOnly})
		m := open(t, f)
		if _, err := apply(m, "hello"); err != nil {
			t.Fatal(err)
		}
		isLeft := func() bool {
			left, _ := filepath.Glob(filepath.Join(dir, "p*", "s*", "lane"))
			return len(left) > 0
		}
		if !grpcOnly {
			eventually.True(t, "the plugin removes the socket", func() bool { return !isLeft() })
		} else if !isLeft() {
			t.Error("the host has used the lane")
		}
	}
}

// If the results of a machine depend on its process, only a suite that runs several
// processes finds the difference.
func TestSuiteFindsDifferencesBetweenProcesses(t *testing.T) {
	check := func(f fsm.Factory) error {
		for _, c := range fsmtest.Checks() {
			if c.Name == "deterministic" {
				return c.Run(t.Context(), f, fsmtest.Options{})
			}
		}
		return errors.New("no such check")
	}
	if err := check(fsmtest.InProcess(func() fsm.Machine { return pids{} })); err != nil {
		t.Errorf("in one process: %v", err)
	}
	_, f := factoryOf(t, role(t, "pids"))
	if err := check(f); err == nil {
		t.Error("a machine that answers with its PID passed")
	}
}
