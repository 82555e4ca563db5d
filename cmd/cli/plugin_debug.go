package cli

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/diarchy/diarchy/internal/base/system/tether"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// debugFlags are the flags with which 'dev' and 'plugin replay' debug a plugin.
type debugFlags struct {
	debug  bool
	attach string
}

func (f *debugFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.debug, "debug", false, "debug the plugin in this terminal, without deadlines: Go under delve, Python with breakpoint(), TypeScript with Node's inspector")
	cmd.Flags().StringVar(&f.attach, "attach", "", "wait for a plugin that you start with "+fsmpb.DebugSocketKey+"=`SOCKET`, and set it no deadlines")
}

func (f debugFlags) given() bool { return f.debug || f.attach != "" }

func (f debugFlags) check() error {
	if f.debug && f.attach != "" {
		return usagef("--debug starts the plugin, and --attach waits until you do: choose one")
	}
	return nil
}

// goFlags are for the build of a project in Go. Optimisations would hide variables from the debugger.
func (f debugFlags) goFlags() []string {
	if f.debug {
		return []string{"-gcflags=all=-N -l"}
	}
	return nil
}

// A debugging is one session with a plugin under a debugger.
type debugging struct {
	*plugins.Attacher
	// command starts the plugin, with the additional variables in env. It is nil if the user does that.
	command, env []string
	underDelve   bool
	// advice tells the user what to do first.
	advice string
}

// prepare starts nothing. The socket for --debug goes into dir.
func (f debugFlags) prepare(plugin plugins.Spec, dir string) (*debugging, error) {
	if !f.debug {
		a, err := plugins.NewAttacher(f.attach)
		if err != nil {
			return nil, usagef("--attach: %v", err)
		}
		return &debugging{Attacher: a, advice: fmt.Sprintf("Start the plugin in your debugger, with %s=%s", fsmpb.DebugSocketKey, a.Socket())}, nil
	}
	a, err := plugins.NewAttacher(filepath.Join(dir, "debug.sock"))
	if err != nil {
		return nil, fmt.Errorf("--debug: %w", err)
	}
	d := &debugging{
		Attacher: a, command: []string{plugin.Path}, env: append(slices.Clone(plugin.Env), fsmpb.DebugSocketKey+"="+a.Socket()),
		advice: "The plugin runs in this terminal. In Python, it stops at breakpoint(). In TypeScript, it waits until you connect a debugger.",
	}
	if _, notGo := buildinfo.ReadFile(plugin.Path); notGo == nil {
		if _, err := exec.LookPath("dlv"); err != nil {
			return nil, errors.New("--debug: found no dlv on the PATH: run 'go install github.com/go-delve/delve/cmd/dlv@latest', or use --attach with another debugger")
		}
		d.command, d.underDelve = []string{"dlv", "exec", plugin.Path, "--"}, true
		d.advice = "The plugin runs under delve: set a breakpoint with 'break FILE:LINE', then 'continue'."
	}
	d.command = append(d.command, plugin.Args...)
	return d, nil
}

// debuggerGrace is how long a debugger may take to end after SIGTERM.
const debuggerGrace = 2 * time.Second

// errCtrlC is for a plugin that the user has ended. It has the terminal, so this process gets no signal.
var errCtrlC = errors.New("interrupted")

// run hands the terminal to the command until that ends, or until ctx does. Without a command, it only
// waits for ctx.
func (d *debugging) run(ctx context.Context, io stdio) error {
	if d.command == nil {
		<-ctx.Done()
		return nil
	}
	// A debugger that is ended at its prompt leaves the terminal without echo and without Ctrl-C.
	if keyboard, ok := io.in.(*os.File); ok {
		if state, err := term.GetState(int(keyboard.Fd())); err == nil {
			defer func() { _ = term.Restore(int(keyboard.Fd()), state) }()
		}
	}
	cmd := exec.Command(d.command[0], d.command[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Env = io.in, display.Raw(io.out), display.Raw(io.err), append(os.Environ(), d.env...)
	switch code, err := tether.Run(ctx, cmd, debuggerGrace, lockGuard); {
	case ctx.Err() != nil:
	case err != nil:
		return fmt.Errorf("--debug: %w", err)
	case code == 128+int(syscall.SIGINT):
		return errCtrlC
	case code != 0:
		return fmt.Errorf("--debug: %s has ended with exit code %d", filepath.Base(cmd.Path), code)
	}
	return nil
}
