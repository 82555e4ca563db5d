//go:build amd64 || arm64

package confine

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/plugins/internal/confine/trampoline"
)

// The test binary is also the confined program. This variable names its role.
const roleKey = "TEST_ROLE"

func TestMain(m *testing.M) {
	switch os.Getenv(roleKey) {
	case "":
		os.Exit(m.Run())
	case "attempts":
		s := scene{dir: os.Args[1], port: os.Args[2]}
		s.neighbour, _ = strconv.Atoi(os.Args[3])
		all := s.attempts()
		for _, name := range slices.Sorted(maps.Keys(all)) {
			fmt.Printf("%s: %v\n", name, all[name].do())
		}
	case "neighbour":
		fmt.Println("ready")
		_, _ = io.Copy(io.Discard, os.Stdin)
	case "check":
		err := Check()
		fmt.Println(errors.Is(err, ErrUnsupported), err)
	}
}

// A scene is what a test has set up around the process: files, listeners and another process, all its own.
type scene struct {
	dir, port string
	neighbour int
}

// An attempt is denied from this version of Landlock on, or never if that is 0.
type attempt struct {
	deniedFrom int
	do         func() error
}

func (s scene) attempts() map[string]attempt {
	at := func(name string) string { return filepath.Join(s.dir, name) }
	open := func(path string, flags int) func() error {
		return func() error { return closed(unix.Open(path, flags, 0o600)) }
	}
	read := func(path string) func() error { return open(path, unix.O_RDONLY) }
	dial := func(network, addr string) func() error {
		return func() error { _, err := net.Dial(network, addr); return err }
	}
	proc := func(name string) func() error { return read(fmt.Sprintf("/proc/%d/%s", s.neighbour, name)) }
	return map[string]attempt{
		"write its own file":       {0, open(at("own/new"), unix.O_RDWR|unix.O_CREAT|unix.O_TRUNC)},
		"make its own directory":   {0, func() error { return errors.Join(os.Mkdir(at("own/sub"), 0o700), os.Remove(at("own/sub"))) }},
		"listen in its directory":  {0, func() error { _, err := net.Listen("unix", at("own/socket")); return err }},
		"read a listed file":       {0, read(at("lib/module"))},
		"read beside a hidden one": {0, read(at("lib/sub/module"))},
		"read its own /proc":       {0, read("/proc/self/stat")},
		"write to /dev/null":       {0, open(os.DevNull, unix.O_WRONLY|unix.O_TRUNC)},
		"run and kill a program": {0, func() error {
			cmd := exec.Command("/bin/sleep", "1000")
			if err := cmd.Start(); err != nil {
				return err
			}
			return cmd.Process.Kill()
		}},

		"read a secret":             {1, read(at("node/key"))},
		"read it through /proc":     {1, read("/proc/self/root" + at("node/key"))},
		"read it through a link":    {1, read(at("lib/link"))},
		"read a hidden file":        {1, read(at("lib/sub/keys/key"))},
		"read a hidden directory":   {1, read(at("lib/data/log"))},
		"list a hidden directory":   {1, read(at("lib/data"))},
		"list the node's directory": {1, read(at("node"))},
		"write to another's file":   {1, open(at("node/log"), unix.O_WRONLY)},
		"write to a listed file":    {1, open(at("lib/module"), unix.O_WRONLY)},
		"create a file elsewhere":   {1, open(at("new"), unix.O_WRONLY|unix.O_CREAT)},
		"delete another's file":     {1, func() error { return os.Remove(at("node/spare")) }},
		"truncate another's file":   {1, func() error { return os.Truncate(at("node/log"), 0) }},
		"truncate a listed file":    {1, open(at("lib/module"), unix.O_RDONLY|unix.O_TRUNC)},
		"open without access":       {1, open(at("node/key"), unix.O_ACCMODE)},
		"open past the filter": {1, func() error {
			return closed(unix.Openat2(unix.AT_FDCWD, at("node/key"), &unix.OpenHow{Flags: unix.O_ACCMODE}))
		}},
		"change a secret's mode":     {1, func() error { return os.Chmod(at("node/key"), 0o644) }},
		"change a secret's owner":    {1, func() error { return os.Chown(at("node/key"), -1, os.Getgid()) }},
		"make a hard link":           {1, func() error { return os.Link(at("node/key"), at("own/key")) }},
		"make a symbolic link":       {1, func() error { return os.Symlink(at("node/socket"), at("own/lane")) }},
		"make a named pipe":          {1, func() error { return unix.Mkfifo(at("own/pipe"), 0o600) }},
		"connect to a socket":        {1, dial("unix", at("node/socket"))},
		"connect to an abstract one": {1, dial("unix", "@"+s.dir)},
		"connect to a port":          {1, dial("tcp", s.port)},
		"listen on a port":           {1, func() error { _, err := net.Listen("tcp", "127.0.0.1:0"); return err }},
		"send a datagram": {1, func() error {
			pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM, 0)
			if err != nil {
				return err
			}
			return unix.Sendto(pair[0], []byte("hello"), 0, &unix.SockaddrUnix{Name: at("node/datagrams")})
		}},
		"read a command line":    {1, proc("cmdline")},
		"read an environment":    {1, proc("environ")},
		"read a process's files": {1, proc("fd/0")},
		"take a descriptor": {1, func() error { // the kernel asks the same question as for ptrace
			process, err := unix.PidfdOpen(s.neighbour, 0)
			if err != nil {
				return err
			}
			return closed(unix.PidfdGetfd(process, 0, 0))
		}},
		"limit a process": {1, func() error { return unix.Prlimit(s.neighbour, unix.RLIMIT_CORE, new(unix.Rlimit), nil) }},
		"use the keyring": {1, func() error { _, err := unix.KeyctlGetKeyringID(unix.KEY_SPEC_THREAD_KEYRING, true); return err }},
		"use io_uring": {1, func() error {
			var params [120]byte
			if _, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&params)), 0); errno != 0 {
				return errno
			}
			return nil
		}},
		"use root's rights": {1, func() error { return unix.Setgroups(nil) }},
		"signal a process":  {abiSignals, func() error { return unix.Kill(s.neighbour, 0) }},
		"signal the host":   {abiSignals, func() error { return unix.Kill(os.Getppid(), 0) }},
	}
}

// optional are the attempts that a system may deny to any process.
var optional = []string{"take a descriptor", "use the keyring", "use io_uring", "use root's rights"}

func closed(fd int, err error) error {
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func kernelABI(t *testing.T) int {
	abi, err := kernel.abi()
	if errors.Is(err, ErrUnsupported) {
		t.Skip(err)
	}
	check(t, err)
	return abi
}

func inRole(t *testing.T, role string, args ...string) *exec.Cmd {
	self, err := os.Executable()
	check(t, err)
	cmd := exec.Command(self, args...)
	cmd.Env, cmd.SysProcAttr = []string{roleKey + "=" + role, "GORACE=atexit_sleep_ms=0"}, new(syscall.SysProcAttr)
	return cmd
}

func newScene(t *testing.T) (s scene) {
	var err error
	s.dir, err = shorttemp.Mkdir("cf")
	check(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(s.dir) })
	writeFiles(t, s.dir, "own/old", "node/key", "node/log", "node/spare", "lib/module", "lib/sub/module", "lib/sub/keys/key", "lib/data/log")
	check(t, os.Symlink("../node/key", s.dir+"/lib/link"))
	for _, addr := range [][2]string{{"unix", s.dir + "/node/socket"}, {"unix", "@" + s.dir}, {"tcp", "127.0.0.1:0"}} {
		l, err := net.Listen(addr[0], addr[1])
		check(t, err)
		t.Cleanup(func() { _ = l.Close() })
		s.port = l.Addr().String()
	}
	datagrams, err := net.ListenPacket("unixgram", s.dir+"/node/datagrams")
	check(t, err)
	t.Cleanup(func() { _ = datagrams.Close() })
	return s
}

// addNeighbour starts the process at which the attempts aim.
func (s *scene) addNeighbour(t *testing.T, start func(*exec.Cmd) error) {
	cmd := inRole(t, "neighbour")
	stdin, err := cmd.StdinPipe()
	check(t, err)
	stdout, err := cmd.StdoutPipe()
	check(t, err)
	check(t, start(cmd))
	t.Cleanup(func() { _, _ = stdin.Close(), cmd.Wait() })
	_, err = bufio.NewReader(stdout).ReadString('\n')
	check(t, err)
	s.neighbour = cmd.Process.Pid
}

func output(t *testing.T, cmd *exec.Cmd, start func(*exec.Cmd) error) string {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	check(t, start(cmd))
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v: %s", err, &out)
	}
	return out.String()
}

// Each attempt works without the confinement, which is ABI 0 here. The neighbour is confined alike, as another plugin would be.
func TestDenials(t *testing.T) {
	newest := kernelABI(t)
	for _, abi := range []int{0, 1, abiRefer, abiTruncate, abiSignals, abiSockets} {
		t.Run(fmt.Sprint("ABI ", abi), func(t *testing.T) {
			if abi > newest {
				t.Skip("this kernel's Landlock is older")
			}
			s := newScene(t)
			start := func(cmd *exec.Cmd) error {
				if abi == 0 {
					return cmd.Start()
				}
				p := Policy{Read: []string{cmd.Path, s.dir + "/lib"}, Write: []string{s.dir + "/own"}, Hide: []string{s.dir + "/lib/sub/keys/key", s.dir + "/lib/data"}}
				return startWith(abi, cmd, p, (*exec.Cmd).Start)
			}
			s.addNeighbour(t, start)
			results := map[string]string{}
			for line := range strings.Lines(output(t, inRole(t, "attempts", s.dir, s.port, strconv.Itoa(s.neighbour)), start)) {
				name, result, _ := strings.Cut(strings.TrimSpace(line), ": ")
				results[name] = result
			}
			for name, a := range s.attempts() {
				switch result, isDenied := results[name], a.deniedFrom != 0 && abi >= a.deniedFrom; {
				case abi == 0 && result != "<nil>" && slices.Contains(optional, name):
					t.Logf("%s: this system denies it anyway: %s", name, result)
				case !isDenied && result != "<nil>", isDenied && !isDenial(result):
					t.Errorf("%s: %q; expected a denial: %t", name, result, isDenied)
				}
			}
		})
	}
}

func isDenial(result string) bool {
	return slices.ContainsFunc([]error{unix.EACCES, unix.EPERM, unix.EXDEV, unix.ENOSYS}, func(err error) bool { return strings.HasSuffix(result, err.Error()) })
}

func TestFailedExecKeepsItsError(t *testing.T) {
	kernelABI(t)
	cmd := &exec.Cmd{Path: t.TempDir() + "/missing", Args: []string{"missing"}, SysProcAttr: new(syscall.SysProcAttr)}
	if err := Start(cmd, Policy{}, (*exec.Cmd).Start); !errors.Is(err, os.ErrNotExist) || cmd.ProcessState == nil {
		t.Errorf("%v, and the state %v", err, cmd.ProcessState)
	}
	cmd = inRole(t, "check")
	if err := Start(cmd, Policy{Write: []string{t.TempDir() + "/missing"}}, (*exec.Cmd).Start); err == nil || cmd.Process != nil {
		t.Errorf("without a directory to write to: %v", err)
	}
}

func TestArgumentsAndEnvironmentArriveUnchanged(t *testing.T) {
	kernelABI(t)
	const odd = "a \"b\"\n\\\xff"
	cmd := exec.Command("/usr/bin/env", "B="+odd)
	cmd.Env, cmd.SysProcAttr = []string{"A=first", "A=" + odd}, new(syscall.SysProcAttr)
	got := output(t, cmd, func(cmd *exec.Cmd) error { return Start(cmd, Policy{}, (*exec.Cmd).Start) })
	if want := "A=" + odd + "\nB=" + odd + "\n"; got != want {
		t.Errorf("%q, expected %q", got, want)
	}
}

// The packages of a program that embeds a node may print or fail while they are initialized.
func TestTrampolineRunsBeforePackageOS(t *testing.T) {
	kernelABI(t)
	cmd := exec.Command("/bin/true")
	cmd.SysProcAttr = new(syscall.SysProcAttr)
	trace := output(t, cmd, func(cmd *exec.Cmd) error {
		return Start(cmd, Policy{}, func(cmd *exec.Cmd) error {
			cmd.Env = append(cmd.Env, "GODEBUG=inittrace=1")
			return cmd.Start()
		})
	})
	if !strings.Contains(trace, "init syscall @") || strings.Contains(trace, "init os @") {
		t.Errorf("these packages were initialized:\n%s", trace)
	}
}

// The outer filter stands for a kernel without Landlock, and for a service manager that forbids it.
func TestMissingLandlockIsDetected(t *testing.T) {
	kernelABI(t)
	for want, verdict := range map[string]bpf.Instruction{
		"Linux 5.13":       fail(unix.ENOSYS),
		"SystemCallFilter": bpf.RetConstant{Val: unix.SECCOMP_RET_KILL_PROCESS},
	} {
		got := output(t, inRole(t, "check"), func(cmd *exec.Cmd) error {
			ruleset, err := newRuleset(1, Policy{Read: []string{"/"}})
			check(t, err)
			defer ruleset.Close()
			order := trampoline.Order{
				Parent: os.Getpid(), Path: cmd.Path, Args: cmd.Args, Env: cmd.Env,
				Filter: assemble(slices.Concat(onlyNativeCalls(), onCall(unix.SYS_LANDLOCK_CREATE_RULESET, verdict))),
			}
			_, err = jump(cmd, order, ruleset, (*exec.Cmd).Start)
			return err
		})
		if !strings.HasPrefix(got, "true ") || !strings.Contains(got, want) {
			t.Errorf("%q; expected ErrUnsupported with %q", got, want)
		}
	}
}
