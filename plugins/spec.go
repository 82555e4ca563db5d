package plugins

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// A Spec configures one plugin.
type Spec struct {
	// Name is the name that groups use. Version is optional and distinguishes plugins
	// with the same name. Both consist of letters, digits, '.', '_' and '-'.
	Name, Version string
	// Exact says that groups must name this plugin as "NAME@VERSION"; "NAME" alone does
	// not select it, unless it has [FirstVersion] and all plugins of that name are exact.
	Exact bool

	// Path is the program. Neither the program nor its directory may be a symbolic link
	// or writable by everybody.
	Path string
	// SHA256 is the program's expected checksum, in hex.
	SHA256 string
	// AllowUnpinned allows SHA256 and the checksums in Files to be empty. The host then
	// runs whatever program is at Path.
	AllowUnpinned bool
	// Files lists files that an interpreted plugin needs, with their checksums. The
	// paths are relative to the program's directory. The host copies them with the
	// program.
	Files map[string]string

	// Args are the arguments after the program's name. Env ("KEY=value") is the whole
	// environment, except for the variables of the plugin protocol.
	Args, Env []string

	// Interpreter, if set, is the command that runs the program, whatever its first line says. The program's
	// path and Args are added to it.
	Interpreter []string

	// User is the account that the plugin runs as; "" means the node's own account. For any
	// other account, the node must run as root.
	User   string
	Limits Limits
	// Confinement, if set, limits what the plugin can reach. Without it, that is all that its user can.
	Confinement *Confinement

	// BatchDeadline is the time limit for a batch and most other calls; 0 means 30 s.
	// LoadDeadline is the time limit for Open, a capture and each part of a restore; 0 means
	// 10 min. A process that exceeds its limit is considered hung and is killed.
	BatchDeadline, LoadDeadline time.Duration

	// Launch, if set, starts the process instead of (*exec.Cmd).Start. It serves to
	// test a plugin in an unusual environment. The calling goroutine is locked to an
	// operating system thread, which lives as long as the process.
	Launch func(*exec.Cmd) error

	// self is set by Self: the plugin is the running program itself.
	self bool
}

// FirstVersion is the version of a machine in Python or TypeScript that sets none. A group that names no version
// may mean this one, but never a later one.
const FirstVersion = "1"

// Self returns a Spec that starts the running program again, with args, as a plugin. The
// program must call sdk.Serve when it gets these arguments. On Linux the host copies the
// program that is running, even if its file was replaced after the start.
func Self(name string, args ...string) (Spec, error) {
	path, err := os.Executable()
	if err != nil {
		return Spec{}, fmt.Errorf("plugin %s: the path of the running program: %w", name, err)
	}
	return Spec{Name: name, Path: path, Args: args, AllowUnpinned: true, self: true}, nil
}

// ID returns "NAME" or "NAME@VERSION".
func (s Spec) ID() string {
	if s.Version == "" {
		return s.Name
	}
	return s.Name + "@" + s.Version
}

// An Error says in one line why a plugin cannot run. It occurs only while the plugin is
// configured, started or opened. Its process has not applied any command of the group by then.
type Error struct {
	// Plugin is the Spec's ID.
	Plugin string
	// Path is the program, if the error is about a file.
	Path string
	Err  error
}

func (e *Error) Error() string {
	if e.Path == "" {
		return fmt.Sprintf("plugin %s: %v", e.Plugin, e.Err)
	}
	return fmt.Sprintf("plugin %s: %s: %v", e.Plugin, e.Path, e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

var label = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// check validates a Spec without looking at its files.
func (s Spec) check() error {
	fail := func(format string, args ...any) error {
		return &Error{Plugin: s.ID(), Err: fmt.Errorf(format, args...)}
	}
	switch {
	case !label.MatchString(s.Name):
		return fail("name %q: expected 1 to 64 letters, digits, '.', '_' or '-'", s.Name)
	case s.Version != "" && !label.MatchString(s.Version):
		return fail("version %q: expected at most 64 letters, digits, '.', '_' or '-'", s.Version)
	case s.Path == "":
		return fail("no path is given")
	case strings.Contains(strings.Join(s.Args, "")+strings.Join(s.Env, ""), "\x00"):
		return fail("an argument or a variable has a NUL byte, which no process can get")
	}
	if err := s.checkPin("sha256", s.SHA256); err != nil {
		return err
	}
	for name, sum := range s.Files {
		if !filepath.IsLocal(name) || strings.ContainsAny(name, "\n\x00") {
			return fail("file %q: expected a path below the program's directory", name)
		}
		if err := s.checkPin("file "+name, sum); err != nil {
			return err
		}
	}
	if err := s.checkLimits(); err != nil {
		return err
	}
	for _, v := range s.Env {
		if k, _, ok := strings.Cut(v, "="); !ok || k == "" {
			return fail("environment %q: expected KEY=value", v)
		}
	}
	return nil
}

func (s Spec) checkPin(what, sum string) error {
	if sum == "" {
		if s.AllowUnpinned {
			return nil
		}
		return &Error{Plugin: s.ID(), Err: fmt.Errorf("%s: the SHA-256 is missing; take it from the output of sha256sum", what)}
	}
	if b, err := hex.DecodeString(sum); err != nil || len(b) != 32 {
		return &Error{Plugin: s.ID(), Err: fmt.Errorf("%s: %q is not a SHA-256: expected 64 hexadecimal digits", what, sum)}
	}
	return nil
}

// Verify checks a plugin's files in the same way as the host does before it starts the plugin.
// It runs nothing. It returns the program's SHA-256 in hex.
func Verify(s Spec) (string, error) {
	if err := s.check(); err != nil {
		return "", err
	}
	sum, err := copyProgram(s, "")
	return sum, err
}

// An index finds specs by ID. It also finds a spec by name, if no other plugin has that name.
// Plugins with Spec.Exact do not count for this.
type index struct {
	specs []Spec
	byID  map[string]*Spec
}

func newIndex(specs []Spec) (index, error) {
	x := index{specs: specs, byID: map[string]*Spec{}}
	var errs []error
	for i := range specs {
		s := &specs[i]
		errs = append(errs, s.check())
		path, err := filepath.Abs(s.Path)
		if err != nil {
			errs = append(errs, &Error{Plugin: s.ID(), Err: err})
		}
		s.Path = path
		s.setDeadlines()
		if x.byID[s.ID()] != nil {
			errs = append(errs, &Error{Plugin: s.ID(), Err: errors.New("configured twice")})
		}
		x.byID[s.ID()] = s
	}
	return x, errors.Join(errs...)
}

func (s *Spec) setDeadlines() {
	s.BatchDeadline = cmp.Or(s.BatchDeadline, batchDeadline)
	s.LoadDeadline = max(cmp.Or(s.LoadDeadline, loadDeadline), s.BatchDeadline)
}

func (x index) find(name string) (Spec, error) {
	if s := x.byID[name]; s != nil {
		return *s, nil
	}
	var ids, all []string
	for _, s := range x.specs {
		if s.Name == name && !s.Exact {
			ids = append(ids, s.ID())
		}
		all = append(all, s.ID())
	}
	switch {
	case len(ids) == 1:
		return *x.byID[ids[0]], nil
	case len(ids) > 1:
		return Spec{}, &Error{Plugin: name, Err: fmt.Errorf("several versions are configured; choose one of: %s", strings.Join(ids, ", "))}
	case x.byID[name+"@"+FirstVersion] != nil:
		return *x.byID[name+"@"+FirstVersion], nil
	case len(all) == 0:
		return Spec{}, &Error{Plugin: name, Err: errors.New("not configured on this node, which has no plugins")}
	}
	return Spec{}, &Error{Plugin: name, Err: fmt.Errorf("not configured on this node, which has: %s", strings.Join(all, ", "))}
}
