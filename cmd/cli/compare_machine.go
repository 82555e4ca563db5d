package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/verify"
)

// quickChecks find most machines that are unfit to be replicated, in a second or two.
var quickChecks = []string{"open", "deterministic", "batches", "restore-replaces"}

const (
	quickCommands    = 2000
	comparedCommands = 20_000
)

// comparedMachine parses --machine. It verifies a plugin first, because a machine whose
// replicas differ would look like a fault of the engine. If the plugin's program must be
// built, the program goes into the given directory.
func comparedMachine(ctx context.Context, warnings io.Writer, f *compareFlags, exe, home string) (m machineUnderTest, _ error) {
	text, files := f.machine, f.files
	corpus, err := readCorpus(f.corpus)
	kind, path, _ := strings.Cut(text, ":")
	switch {
	case err != nil:
		return m, err
	case corpus != nil && path == "kv":
		return m, usagef("--corpus needs your own state machine: add --machine plugin:PATH")
	case len(files) > 0 && (kind != "plugin" || path == "kv"):
		return m, usagef("--plugin-files needs --machine plugin:PATH")
	case text == "builtin:kv":
		return machineUnderTest{name: text}, nil
	case kind == "builtin" && builtins[path] != nil:
		m = machineUnderTest{name: text, builtin: builtins[path]}
		if m.commands, m.queries, err = examplesFrom(ctx, m.builtin, "fsm.Opened.Commands", comparedCommands, corpus); err != nil {
			return m, fmt.Errorf("--machine %s: %w", text, err)
		}
		return m, nil
	case text == "plugin:kv":
		sum, err := filehash.SHA256(exe)
		return machineUnderTest{name: text, plugins: dev.PluginBlock("kv", exe, sum, nil, "plugin-serve", "kv")}, err
	case kind != "plugin" || path == "":
		return m, usagef("--machine %q: expected %s, plugin:kv or plugin:PATH", text, strings.Join(builtinNames(), ", "))
	}
	spec, err := specAt(ctx, warnings, path, files, filepath.Join(home, "built"))
	if err != nil {
		return m, fmt.Errorf("--machine: %w", err)
	}
	block, err := pin(&spec)
	if err != nil {
		return m, fmt.Errorf("--machine: %w", err)
	}
	if err := quickVerify(ctx, spec, corpus, filepath.Join(home, "v")); err != nil {
		return m, fmt.Errorf("--machine %s: %w", text, err)
	}
	m = machineUnderTest{name: "plugin:" + spec.Name, plugins: block}
	if m.commands, m.queries, err = examplesOf(ctx, spec, filepath.Join(home, "r"), comparedCommands, corpus); err != nil {
		return m, fmt.Errorf("--machine %s: %w", text, err)
	}
	return m, nil
}

// pin gives a plugin the checksums of its program and its other files, and returns its block for the nodes.
func pin(s *plugins.Spec) (block string, err error) {
	if s.SHA256, err = filehash.SHA256(s.Path); err != nil {
		return "", err
	}
	var sums []string
	for _, name := range slices.Sorted(maps.Keys(s.Files)) {
		if s.Files[name], err = filehash.SHA256(filepath.Join(filepath.Dir(s.Path), name)); err != nil {
			return "", fmt.Errorf("--plugin-files: %w", err)
		}
		sums = append(sums, dev.Quote(name)+" = "+dev.Quote(s.Files[name]))
	}
	s.AllowUnpinned = false
	return dev.PluginBlock(s.Name, s.Path, s.SHA256, sums), nil
}

// quickVerify returns an error for a machine that is unfit to be replicated.
func quickVerify(ctx context.Context, spec plugins.Spec, corpus [][]byte, dir string) error {
	corpus = corpus[:min(len(corpus), quickCommands)]
	r, err := verify.Run(ctx, verify.Options{Plugin: spec, RunDir: dir, Corpus: corpus, Commands: quickCommands, Seed: 1, Only: quickChecks})
	if err != nil {
		return err
	}
	for _, c := range r.Checks {
		if c.Result == verify.Failed {
			detail, _, _ := strings.Cut(c.Detail, "\n")
			return fmt.Errorf("it is not fit to be replicated: %s: %s; 'diarchy plugin verify' shows details", c.Name, detail)
		}
	}
	return nil
}

// queriesTried is how many example queries to request from the machine. 'diarchy dev' shows only
// one. It should be one that the machine can answer, and there may be few of those.
const queriesTried = 100

// examplesOf requests n example commands and some example queries from the machine. It orders
// them so that a new machine accepts the first command, and can then answer the first query.
// If no example is suitable, the order stays as it is. A corpus takes the place of the commands, in its own order.
func examplesOf(ctx context.Context, spec plugins.Spec, dir string, n int, corpus [][]byte) (commands, queries [][]byte, err error) {
	host, err := plugins.New(plugins.Options{RunDir: dir, Specs: []plugins.Spec{spec}})
	if err != nil {
		return nil, nil, err
	}
	defer host.Close()
	start, err := host.Factory(spec.Name)
	if err != nil {
		return nil, nil, err
	}
	return examplesFrom(ctx, start, verify.PlaceOfExamples(spec.Path), n, corpus)
}

// examplesFrom is examplesOf for any machine. If that has no examples, the error names the given place for them.
func examplesFrom(ctx context.Context, start fsm.Factory, place string, n int, corpus [][]byte) (commands, queries [][]byte, err error) {
	machine, err := start(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer machine.Close()
	opened, err := machine.Open(ctx)
	if err != nil {
		return nil, nil, err
	}
	if commands = corpus; corpus == nil {
		if opened.Commands == nil {
			return nil, nil, fmt.Errorf("machine %s has no example commands, so there is nothing to send: write some (%s)", opened.Name, place)
		}
		if commands, err = opened.Commands(ctx, 1, n); err != nil {
			return nil, nil, err
		}
		acceptedFirst(ctx, machine, commands)
	}
	if opened.Queries != nil {
		queries, _ = opened.Queries(ctx, 1, queriesTried) // ignore the error, because queries are only examples for the user
		answeredFirst(ctx, machine, queries)
	}
	return commands, queries, nil
}

// acceptedFirst looks for a command that a new machine accepts, and makes it the first,
// because 'diarchy dev' shows the first command as an example to try.
func acceptedFirst(ctx context.Context, machine fsm.Machine, commands [][]byte) {
	now := time.Now().UnixNano()
	for i := range min(len(commands), 20) {
		result := make([]fsm.Result, 1)
		entry := fsm.Entry{Index: uint64(i + 1), Time: now, Data: commands[i]}
		if machine.Apply(ctx, fsm.Batch{Entries: []fsm.Entry{entry}, Time: now}, result) != nil {
			return
		}
		if result[0].Err == "" {
			commands[0], commands[i] = commands[i], commands[0]
			return
		}
	}
}

// answeredFirst looks for a query that the machine can answer, and makes it the first. Call
// it after acceptedFirst, so that the machine has executed a command.
func answeredFirst(ctx context.Context, machine fsm.Machine, queries [][]byte) {
	now := time.Now().UnixNano()
	for i, q := range queries {
		if _, err := machine.Query(ctx, fsm.Query{Data: q, Time: now}); err == nil && len(q) > 0 {
			queries[0], queries[i] = queries[i], queries[0]
			return
		}
	}
}
