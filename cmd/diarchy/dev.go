package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/dev/watch"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/plugins"
	"github.com/spf13/cobra"
)

const devLong = `Run a small cluster on this machine, with one group on each consensus engine (kv-raft and
kv-vsr). Each node is a process of its own; the nodes find each other by gossip on
loopback. Both groups run the same state machine, as a plugin process beside each node:
the bundled key-value store or, with --plugin, your own. With --engine there is only the
group on that engine.

All data is in a temporary directory, which Ctrl-C removes. With --data-dir the data
stays, and the next 'diarchy dev' continues from it. A second Ctrl-C stops at once.

--debug runs your plugin under a debugger in this terminal, and --attach waits for one that
you start in any debugger. There is then one node with one group, so each command reaches a
breakpoint once, and the plugin may stay there as long as you like.

--check tests every group instead: it writes, reads, kills the leader and a plugin,
restarts the nodes, switches to the other engine and back, and compares all replicas.
Events, a timer and a lock must survive the leader's death. It prints the measurements of
the engines side by side. The exit code is 0 if everything passed, otherwise 1.`

func devCommand(io stdio) *cobra.Command {
	r := dev.Run{Machine: "kv", Engines: engineNames()}
	var dir, plugin, engine string
	var check bool
	var debug debugFlags
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a cluster on this machine, to try things out", Long: devLong,
		Example: "  diarchy dev\n  diarchy dev --check\n  diarchy dev --check --engine raft\n  diarchy dev --plugin ./orders --data-dir /tmp/orders\n  diarchy dev --plugin . --debug",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if r.Nodes < 1 {
				return usagef("--nodes %d: expected 1 or more", r.Nodes)
			}
			if err := r.CheckBreak(); err != nil {
				return &usageError{err.Error()}
			}
			if r.Break != "" {
				check = true
			}
			if plugin != "" && check {
				return usagef("--check drives the bundled key-value machine: leave --plugin out")
			}
			if _, ok := engines[engine]; engine != "" && !ok {
				return usagef("--engine %q: expected one of %s", engine, strings.Join(engineNames(), ", "))
			}
			if debug.given() {
				switch {
				case plugin == "":
					return usagef("--debug and --attach need --plugin, with your program or the directory of its project")
				case cmd.Flags().Changed("nodes") && r.Nodes != 1:
					return usagef("--nodes %d: a plugin is debugged on one node; leave --nodes out", r.Nodes)
				}
				r.Nodes, engine = 1, cmp.Or(engine, engineNames()[0])
			}
			if err := debug.check(); err != nil {
				return err
			}
			return runDev(cmd.Context(), io, &r, devChoice{dir, plugin, engine, check, debug})
		},
	}
	cmd.Flags().IntVar(&r.Nodes, "nodes", 3, "number of nodes")
	cmd.Flags().StringVar(&dir, "data-dir", "", "keep the data in this directory and continue from it")
	cmd.Flags().StringVar(&plugin, "plugin", "", "run this state machine instead of the bundled one: a program, or the directory of a project in Go, Python or TypeScript")
	cmd.Flags().StringSliceVar(&r.PluginFiles, "plugin-files", nil, "other files that an interpreted plugin reads, relative to its directory")
	cmd.Flags().StringVar(&engine, "engine", "", "create a group on this engine only: "+strings.Join(engineNames(), ", "))
	debug.addTo(cmd)
	cmd.Flags().BoolVar(&check, "check", false, "test the cluster and exit with 0 or 1")
	cmd.Flags().BoolVar(&r.AnyPorts, "any-ports", false, "use any free ports, not the default ones")
	cmd.Flags().StringVar(&r.LogLevel, "log-level", "info", "log level of the nodes: debug, info, warn or error")
	cmd.Flags().StringVar(&r.Break, "break", "", "make --check fail: "+strings.Join(dev.Breaks, ", "))
	_ = cmd.Flags().MarkHidden("break")
	complete(cmd, "engine", engineNames()...)
	return cmd
}

// devChoice holds the options of 'diarchy dev' that are not in dev.Run. An empty string
// means the default.
type devChoice struct {
	dir, plugin, engine string
	check               bool
	debug               debugFlags
}

func runDev(ctx context.Context, io stdio, r *dev.Run, c devChoice) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	// The output may go to a program that exits early, such as head. SIGPIPE would then end this
	// process before it has cleaned up.
	signal.Ignore(syscall.SIGPIPE)
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program's file: %w", err)
	}
	r.Binary, r.Out, r.Command = exe, io.out, commandName(exe)
	r.Parent = parentWatch(exe)
	r.Signals = signals
	for _, old := range dev.Leftovers() {
		fmt.Fprintf(io.out, "left over from a dev that was killed: %s (remove it, or continue from it with --data-dir)\n", old)
	}
	home, err := dev.OpenHome(c.dir)
	if err != nil {
		return err
	}
	r.Dir, r.Keep = home.Dir, home.Kept
	err = devPlugins(ctx, io, r, exe, c)
	for _, e := range engineNames() {
		if c.engine == "" || c.engine == e {
			r.Groups = append(r.Groups, dev.Group{Name: r.Machine + "-" + e, Engine: e})
		}
	}
	switch {
	case err != nil:
	case c.check:
		err = r.Check(ctx)
	default:
		r.Site = func(lab *dev.Lab, l net.Listener) func() { return watch.Serve(lab, l, release.This().Version, termOf) }
		err = r.Serve(ctx)
	}
	if r.Abandoned {
		return err // the parent died: keep the directory for inspection
	}
	return errors.Join(err, home.Close())
}

// writtenCommands is the number of example commands that 'diarchy dev' requests from a plugin's
// state machine. They are the load that a user can start on the web page.
const writtenCommands = 10_000

// devPlugins sets the state machine that the groups run.
func devPlugins(ctx context.Context, io stdio, r *dev.Run, exe string, c devChoice) error {
	path, args, plugin := exe, []string{"plugin-serve", "kv"}, c.plugin
	if plugin != "" {
		program, err := programAt(ctx, plugin, filepath.Join(r.Dir, "plugin"), c.debug.goFlags()...)
		if err != nil {
			return fmt.Errorf("--plugin: %w", err)
		}
		path, args, r.Machine = program, nil, filepath.Base(program)
	}
	if c.debug.given() {
		d, err := c.debug.prepare(plugins.Spec{Path: path}, r.Dir)
		if err != nil {
			return err
		}
		r.Debug = &dev.Debug{Socket: d.Socket(), Advice: d.advice, Run: func(ctx context.Context) error {
			if err := d.run(ctx, io); !errors.Is(err, errCtrlC) {
				return err
			}
			return nil
		}}
	}
	sum, err := filehash.SHA256(path)
	if err != nil {
		return fmt.Errorf("read the plugin: %w", err)
	}
	files, hashes := []string{}, map[string]string{}
	for _, name := range r.PluginFiles {
		sum, err := filehash.SHA256(filepath.Join(filepath.Dir(path), name))
		if err != nil {
			return fmt.Errorf("--plugin-files: %w", err)
		}
		files, hashes[name] = append(files, dev.Quote(name)+" = "+dev.Quote(sum)), sum
	}
	if plugin != "" {
		r.Examples = func(ctx context.Context) (commands, queries [][]byte, err error) {
			home, err := os.MkdirTemp("", "dx-") // short, because a socket's path has a length limit
			if err != nil {
				return nil, nil, err
			}
			defer os.RemoveAll(home)
			return examplesOf(ctx, plugins.Spec{Name: r.Machine, Path: path, SHA256: sum, Files: hashes}, home, writtenCommands)
		}
	}
	r.Plugin = func(broken bool) string {
		words := args
		if broken {
			words = []string{"plugin-serve", "kv-corrupt"}
		}
		return pluginBlock(r.Machine, path, sum, files, words...)
	}
	return nil
}

// pluginBlock formats a plugin block of a node's configuration. Each element of the argument
// "files" has the form `"name" = "checksum"`.
func pluginBlock(name, path, sum string, files []string, args ...string) string {
	quoted := []string{}
	for _, a := range args {
		quoted = append(quoted, dev.Quote(a))
	}
	return fmt.Sprintf("plugin %s {\n  path   = %s\n  sha256 = %s\n  args   = [%s]\n  files  = { %s }\n}\n",
		dev.Quote(name), dev.Quote(path), dev.Quote(sum), strings.Join(quoted, ", "), strings.Join(files, ", "))
}

// commandName returns the command that starts this program from another shell: its name if
// the shell finds the same file in PATH, otherwise its path.
func commandName(exe string) string {
	name := filepath.Base(exe)
	if found, err := exec.LookPath(name); err == nil {
		a, erra := os.Stat(found)
		b, errb := os.Stat(exe)
		if erra == nil && errb == nil && os.SameFile(a, b) {
			return name
		}
	}
	return exe
}

// parentWatch returns true if 'go run' has started this program. This program must then exit
// with its parent, because a killed 'go run' does not stop the program.
func parentWatch(exe string) bool {
	return strings.Contains(filepath.ToSlash(exe), "/go-build")
}
