package plugins

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/internal/confine"
)

// A Confinement keeps a plugin from everything but its own program and directories, its interpreter, and the system's programs,
// libraries and time zones. The plugin cannot connect to any socket, and has no network. Its TMPDIR is a directory of its own.
//
// The rights of a process are fixed at its start. So the context of the factory, or of [Host.Start], must have the directories
// of [fsm.WithDir] and [fsm.WithPredecessorDir].
type Confinement struct {
	// Read has further files and directories that the plugin may read and execute. For Python, add [PythonPaths].
	Read []string
	// Hide has files and directories that stay out of reach although a directory above them is readable. A file also hides its
	// directory, unless that itself is readable.
	Hide []string
}

// ErrCannotConfine says that this system lacks what a [Confinement] needs: Linux with Landlock.
var ErrCannotConfine = confine.ErrUnsupported

// CheckConfinement returns nil if this system can confine plugins. An error that is not [ErrCannotConfine] may be temporary.
// A plugin with a Confinement never runs without it.
func CheckConfinement() error { return confine.Check() }

// stateDirs are the directories of a machine that its process may change. Each may be "".
type stateDirs struct{ own, predecessor string }

func stateDirsOf(ctx context.Context) stateDirs {
	return stateDirs{fsm.Dir(ctx), fsm.PredecessorDir(ctx)}
}

// policy returns nil for a process that is not confined.
func (p *process) policy() *confine.Policy {
	c := p.spec.Confinement
	if c == nil {
		return nil
	}
	return &confine.Policy{
		Read:  slices.Concat([]string{filepath.Dir(p.child.staged.path)}, interpreterPaths(p.spec), searchPaths(p.spec.Env), c.Read),
		Write: slices.DeleteFunc([]string{p.dir, p.state.own, p.state.predecessor}, func(dir string) bool { return dir == "" }),
		Hide:  slices.Concat(c.Hide, p.host.places.paths("")),
	}
}

// interpreterPaths returns the interpreter, and what is installed with it: libraries, and the file of OpenSSL without which Node
// does not start.
func interpreterPaths(s Spec) []string {
	if len(s.Interpreter) == 0 {
		return nil
	}
	program, err := filepath.EvalSymlinks(s.Interpreter[0])
	if err != nil {
		return nil // its start says why
	}
	prefix := filepath.Dir(filepath.Dir(program))
	return []string{program, prefix + "/lib", prefix + "/ssl/openssl.cnf", prefix + "/etc/ssl/openssl.cnf"}
}

// searchPaths returns where the environment tells a program to look for libraries, their settings, and time zones.
func searchPaths(env []string) (paths []string) {
	for _, variable := range env {
		switch key, value, _ := strings.Cut(variable, "="); key {
		case "LD_LIBRARY_PATH", "NODE_PATH", "OPENSSL_CONF", "PYTHONTZPATH", "TZDIR", "ZONEINFO":
			paths = append(paths, filepath.SplitList(value)...)
		}
	}
	return paths
}

// printPythonPaths imports nothing from the working directory, which is the empty entry of sys.path.
const printPythonPaths = `import sys; ` +
	`homes = [p + n for p in (sys.prefix, sys.base_prefix) for n in ("/pyvenv.cfg", "/lib", "/lib64", "/share/zoneinfo")]; ` +
	`sys.stdout.buffer.write("\0".join(["", sys.executable, *sys.path, *homes]).encode(errors="surrogateescape"))`

// PythonPaths asks a plugin's interpreter, which must be Python, where it finds its modules and libraries. They depend on the plugin's
// user and environment. It does not run the plugin.
func PythonPaths(ctx context.Context, s Spec) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.Interpreter[0], "-c", printPythonPaths)
	cmd.Env, cmd.WaitDelay = append([]string{}, s.Env...), time.Second
	account, err := accountOf(s.User)
	if err == nil {
		err = runAs(cmd, account)
	}
	var out []byte
	if err == nil {
		out, err = cmd.Output()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, clip(strings.Join(strings.Fields(string(exit.Stderr)), " "), tailBytes))
	}
	if err != nil {
		return nil, fmt.Errorf("ask %s for its search path: %w", s.Interpreter[0], err)
	}
	// Before the first NUL is whatever a start-up script has printed.
	return slices.DeleteFunc(strings.Split(string(out), "\x00")[1:], func(path string) bool { return !filepath.IsAbs(path) }), nil
}

// admitDir makes sure that the process can use a directory as its machine's own.
func (p *process) admitDir(dir string) error {
	switch {
	case dir == "":
		return nil
	case p.child.policy != nil && dir != p.state.own:
		return fmt.Errorf("it is confined, and was started without its data directory %s: give fsm.WithDir to its factory too", dir)
	case p.child.account == nil:
		return nil
	}
	if err := errors.Join(checkAccess(p.child.account, dir), setHomeOwner(dir, p.child.account)); err != nil {
		return fmt.Errorf("its data directory: %w", err)
	}
	return nil
}

// confine is called before the start.
func (p *process) confine() error {
	if p.child.policy = p.policy(); p.child.policy == nil {
		return nil
	}
	p.child.env = append(slices.Clone(p.child.env), "TMPDIR="+p.dir)
	return p.admitDir(p.state.own) // which may replace the directory, and a rule would stay with the old one
}
