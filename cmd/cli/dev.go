package cli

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
	"regexp"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/dev/watch"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/plugins"
	"github.com/spf13/cobra"
)

const devLong = `Run a small cluster on this computer, with one group on each consensus engine, such as kv-raft
and kv-vsr. Each node is a process of its own; the nodes find each other by gossip on
loopback. All groups run the same state machine, as a plugin process beside each node:
the bundled key-value store or, with --plugin, your own. With --engine there is only the
group on that engine.

With --plugin, each save builds the project and upgrades the groups, which keep their state.
If a command has halted a group, the saved version executes it. If a version is refused, the
groups go on with theirs. The key r replaces them by empty ones. The terminal shows what one
replica of each group prints, and the web UI shows the state machine.

All data is in a temporary directory, which Ctrl-C removes. With --data-dir the data
stays, and the next 'diarchy dev' continues from it. A second Ctrl-C stops at once.
If you have edited the plugin meanwhile, the groups start with the build that they ran, and
are upgraded to the present files.

--debug runs your plugin under a debugger in this terminal, and --attach waits for one that
you start in any debugger. There is then one node with one group, so each command reaches a
breakpoint once, and the plugin may stay there as long as you like.

--check tests every group instead: it writes, reads, kills the leader and a plugin,
restarts the nodes, switches to another engine and back, and compares all replicas.
Events, a timer and a lock must survive the leader's death. It prints the measurements of
the engines side by side. The exit code is 0 if everything passed, otherwise 1.`

func devCommand(io stdio) *cobra.Command {
	r := dev.Run{Machine: "kv", Engines: engineNames()}
	var dir, plugin, engine string
	var files []string
	var check bool
	var debug debugFlags
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a local cluster, to try things out", Long: devLong,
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
			if !check {
				r.Deploy = devDeployBlock()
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
				r.Nodes, engine = 1, cmp.Or(engine, "raft")
			}
			if err := debug.check(); err != nil {
				return err
			}
			return runDev(cmd.Context(), io, &r, devChoice{dir, plugin, engine, files, check, debug})
		},
	}
	cmd.Flags().IntVar(&r.Nodes, "nodes", 3, "number of nodes")
	cmd.Flags().StringVar(&dir, "data-dir", "", "keep the data in this directory and continue from it")
	cmd.Flags().StringVar(&plugin, "plugin", "", "run this state machine instead of the bundled one: an executable, or the directory of a project in Go, Python or TypeScript")
	cmd.Flags().StringSliceVar(&files, "plugin-files", nil, "other files that an interpreted plugin reads, relative to its directory")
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
	files               []string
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
		if r.Project != nil {
			defer listenForKey(io.in, r)()
		}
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
func devPlugins(ctx context.Context, io stdio, r *dev.Run, exe string, c devChoice) (err error) {
	if c.plugin == "" {
		sum, err := filehash.SHA256(exe)
		r.Plugin = func(broken bool) string {
			if broken {
				return dev.PluginBlock(r.Machine, exe, sum, nil, "plugin-serve", "kv-corrupt")
			}
			return dev.PluginBlock(r.Machine, exe, sum, nil, "plugin-serve", "kv")
		}
		return err
	}
	if r.Builds, err = dev.OpenBuilds(r.Dir); err != nil {
		return err
	}
	spec, err := specAt(ctx, io.err, c.plugin, c.files, filepath.Join(r.Dir, "built"), c.debug.goFlags()...)
	if err != nil {
		return fmt.Errorf("--plugin: %w", err)
	}
	commands, queries, mute := devExamples(ctx, spec)
	r.Machine, r.Examples = spec.Name, func() ([][]byte, [][]byte, error) { return commands, queries, mute }
	if c.debug.given() {
		if r.Debug, err = devDebug(io, c.debug, spec, r.Dir); err != nil {
			return err
		}
	} else if r.Project, err = devProject(r, c, spec); err != nil {
		return err
	} else if broken, ok := errors.AsType[*plugins.Error](mute); ok {
		if !r.Builds.Has(spec.Name) {
			return broken.Err
		}
		fmt.Fprintf(io.out, "%v\nThe present files cannot start, so the groups go on with the builds that they have.\n", broken.Err)
		return nil
	}
	r.Present, err = r.Builds.Add(spec.Name, spec.Path, c.files)
	return err
}

// devExamples also finds out whether the plugin starts.
func devExamples(ctx context.Context, spec plugins.Spec) (commands, queries [][]byte, err error) {
	home, err := shorttemp.Mkdir("dx-")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(home)
	return examplesOf(ctx, spec, home, writtenCommands, nil)
}

func devDebug(io stdio, flags debugFlags, spec plugins.Spec, dir string) (*dev.Debug, error) {
	d, err := flags.prepare(spec, dir)
	if err != nil {
		return nil, err
	}
	return &dev.Debug{Socket: d.Socket(), Advice: d.advice, Run: func(ctx context.Context) error {
		if err := d.run(ctx, io); !errors.Is(err, errCtrlC) {
			return err
		}
		return nil
	}}, nil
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
	return builtByGoRun.MatchString(filepath.ToSlash(exe))
}

// builtByGoRun matches the go tool's temporary directory, and an entry of its cache, which GOCACHE may put anywhere.
var builtByGoRun = regexp.MustCompile(`/go-build|/[0-9a-f]{64}-d/`)
