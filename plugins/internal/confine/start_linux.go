//go:build amd64 || arm64

package confine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/landlock-lsm/go-landlock/landlock"
	ll "github.com/landlock-lsm/go-landlock/landlock/syscall"

	"github.com/diarchy/diarchy/plugins/internal/confine/trampoline"
)

// The versions of Landlock's ABI that have brought something of use here.
const (
	abiRefer    = 2 // renames between directories
	abiTruncate = 3
	abiSignals  = 6
	abiSockets  = 9
)

// trampolineTimeout only ends the wait for a process that somebody has stopped.
const trampolineTimeout = time.Minute

// Check returns nil if this system can confine processes.
func Check() error {
	_, err := kernel.abi()
	return err
}

// Start calls start, which must start cmd, so that the command's process is confined. It changes cmd, which needs a SysProcAttr
// and must have no ExtraFiles. The process keeps one further descriptor, for its own directory in /proc. After an error no
// process is left.
func Start(cmd *exec.Cmd, p Policy, start func(*exec.Cmd) error) error {
	abi, err := kernel.abi()
	if err != nil {
		return err
	}
	return startWith(abi, cmd, p, start)
}

func startWith(abi int, cmd *exec.Cmd, p Policy, start func(*exec.Cmd) error) error {
	ruleset, err := newRuleset(abi, p)
	if err != nil {
		return fmt.Errorf("confine the process: %w", err)
	}
	defer ruleset.Close()
	order := trampoline.Order{
		Parent: os.Getpid(), Filter: filter(abi), Credential: cmd.SysProcAttr.Credential, Path: cmd.Path, Args: cmd.Args, Env: cmd.Environ(),
	}
	cmd.SysProcAttr.Credential = nil // that user may have no right to execute this program
	report, err := jump(cmd, order, ruleset, start)
	if err == nil && report.Step == "" {
		return nil
	}
	if cmd.Process != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // the report says more
	}
	switch {
	case err != nil:
		return err
	case report.Step == trampoline.StepExec:
		return &os.PathError{Op: "exec", Path: order.Path, Err: report.Errno}
	}
	// The errno is not wrapped, or it would be taken for that of the program.
	return fmt.Errorf("confine the process: %s: %v", report.Step, report.Errno)
}

// jump starts the trampoline in place of cmd, and waits until it has executed the order or has ended.
func jump(cmd *exec.Cmd, order trampoline.Order, ruleset *os.File, start func(*exec.Cmd) error) (trampoline.Report, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return trampoline.Report{}, err
	}
	defer r.Close()
	cmd.Path, cmd.Args, cmd.Env, cmd.ExtraFiles = "/proc/self/exe", []string{"diarchy-confine"}, order.Environ(), []*os.File{w, ruleset}
	err = start(cmd)
	_ = w.Close()
	if err != nil {
		return trampoline.Report{}, err
	}
	_ = r.SetReadDeadline(time.Now().Add(trampolineTimeout)) // pipes have deadlines on Linux
	text, err := io.ReadAll(r)
	return trampoline.ParseReport(string(text)), err
}

func newRuleset(abi int, p Policy) (*os.File, error) {
	const (
		readFile  = ll.AccessFSReadFile | ll.AccessFSExecute
		writeFile = ll.AccessFSWriteFile | ll.AccessFSTruncate
		// No symbolic links, devices or named pipes: the host opens names in these directories, and must not be led elsewhere.
		changeDir = ll.AccessFSMakeReg | ll.AccessFSMakeDir | ll.AccessFSMakeSock | ll.AccessFSRemoveFile | ll.AccessFSRemoveDir | ll.AccessFSRefer
	)
	config := configOf(abi)
	allow := func(rights landlock.AccessFSSet, paths ...string) landlock.FSRule {
		return landlock.PathAccess(rights&config.HandledAccessFS, paths...)
	}
	r := readableOf(slices.Concat(systemPaths(), p.Read), p.Hide)
	// BestEffort only leaves out what the library knows to be faulty in this kernel.
	fd, _, err := config.BestEffort().NewRulesetFD(
		allow(readFile, r.files...).IgnoreIfMissing(),
		allow(readFile|ll.AccessFSReadDir, r.dirs...).IgnoreIfMissing(),
		allow(ll.AccessFSReadDir, r.listed...).IgnoreIfMissing(),
		allow(ll.AccessFSReadFile|writeFile|ll.AccessFSIoctlDev, os.DevNull),
		allow(readFile|ll.AccessFSReadDir|writeFile|changeDir, p.Write...),
	)
	switch {
	case err != nil:
		return nil, errors.New(err.Error()) // its errno would be taken for that of the program
	case fd < 0:
		return nil, errors.New("this build does not use the kernel's version of Landlock")
	}
	return os.NewFile(uintptr(fd), "ruleset"), nil
}

func configOf(abi int) landlock.Config {
	switch {
	case abi >= abiSockets:
		return landlock.V9
	case abi >= abiSignals:
		return landlock.V6
	case abi >= abiTruncate:
		return landlock.V3
	case abi >= abiRefer:
		return landlock.V2
	}
	return landlock.V1
}

// support remembers what the kernel offers, once that is certain.
type support struct {
	mu      sync.Mutex
	version int
	lacking error
}

var kernel support

func (s *support) abi() (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.version == 0 && s.lacking == nil {
		version, err := probe()
		if err != nil && !errors.Is(err, ErrUnsupported) {
			return 0, fmt.Errorf("look for Landlock: %w", err)
		}
		s.version, s.lacking = version, err
	}
	return s.version, s.lacking
}

// probe asks in another process, because a service manager's system call filter may kill the one that asks.
func probe() (abi int, err error) {
	if mode := buildMode(); mode != "exe" && mode != "pie" {
		return 0, fmt.Errorf("%w: this program is built with -buildmode=%s", ErrUnsupported, mode)
	}
	cmd := new(exec.Cmd)
	report, err := jump(cmd, trampoline.Order{Filter: filter(0)}, nil, (*exec.Cmd).Start)
	if cmd.Process == nil {
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.ENOEXEC) {
			err = fmt.Errorf("%w: %v", ErrUnsupported, err)
		}
		return 0, err
	}
	if err != nil {
		_ = cmd.Process.Kill()
	}
	ended := cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](ended); ok && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGSYS {
		return 0, fmt.Errorf("%w: a system call filter forbids Landlock (systemd: add landlock_create_ruleset, landlock_add_rule and "+
			"landlock_restrict_self to SystemCallFilter)", ErrUnsupported)
	}
	switch {
	case report.Errno == syscall.ENOMEM:
		return 0, report.Errno
	case report.Errno != 0:
		return 0, fmt.Errorf("%w: that needs Linux 5.13 or later with Landlock and seccomp enabled (%s: %v)", ErrUnsupported, report.Step, report.Errno)
	case err != nil || ended != nil:
		return 0, cmp.Or(err, ended)
	}
	return report.ABI, nil
}

func buildMode() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "-buildmode" {
				return s.Value
			}
		}
	}
	return "exe"
}
