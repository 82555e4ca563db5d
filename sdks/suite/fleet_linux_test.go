package suite

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A fleet is an autoscaling group. Its servers share the directory of 'diarchy init', and find each other through a stub of a
// cloud's API. Each is a process with a name, a data directory and an address on loopback, of which Linux has many.
type fleet struct {
	t            *testing.T
	cli          string
	dir, network string
	tree         *dev.Tree
	launched     int
	servers      []*instance // those that run, the oldest first
}

type instance struct {
	name, ip string
	*dev.Process
}

func (s *instance) addr() string { return s.ip + ":7960" }

func newFleet(t *testing.T, cli, engine string) *fleet {
	dir, err := shorttemp.Mkdir("fleet")
	check(t, err)
	f := &fleet{t: t, cli: cli, dir: dir, network: fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256)), tree: dev.NewTree()}
	t.Cleanup(func() {
		f.tree.Kill()
		logs, _ := filepath.Glob(dir + "/*.log")
		for _, log := range logs {
			check(t, dev.PanicIn(log))
		}
		if t.Failed() {
			t.Logf("the nodes' files are left in %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	f.must("init", "--join", "exec://cat instances", ".")
	f.write("node/groups.hcl", fmt.Sprintf("group \"kv\" {\n engine = %q\n machine = \"builtin:kv\"\n}\n", engine))
	return f
}

func (f *fleet) read(name string) string {
	text, err := os.ReadFile(filepath.Join(f.dir, name))
	check(f.t, err)
	return string(text)
}

// write replaces a file atomically.
func (f *fleet) write(name, text string) {
	check(f.t, os.WriteFile(f.dir+"/next", []byte(text), 0o600))
	check(f.t, os.Rename(f.dir+"/next", filepath.Join(f.dir, name)))
}

// diarchy runs the CLI with the operators' directory, and with the addresses of all servers.
func (f *fleet) diarchy(args ...string) (string, error) {
	var addrs []string
	for _, s := range f.servers {
		addrs = append(addrs, s.addr())
	}
	cmd := exec.Command(f.cli, args...)
	cmd.Dir = f.dir
	cmd.Env = append(dev.PlainEnvironment(), "DIARCHY_ADDR="+strings.Join(addrs, ","), "DIARCHY_CA_FILE=client/ca.pem", "DIARCHY_TOKEN_FILE=client/token")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("diarchy %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

func (f *fleet) must(args ...string) string {
	f.t.Helper()
	out, err := f.diarchy(args...)
	check(f.t, err)
	return out
}

// until repeats a command until it succeeds, and prints the given text.
func (f *fleet) until(text string, args ...string) {
	f.t.Helper()
	eventually.NoError(f.t, strings.Join(args, " "), func() error {
		out, err := f.diarchy(args...)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("it does not print %q:\n%s", text, out)
		}
		return err
	})
}

// newServer returns a server with a name and an address that none has had.
func (f *fleet) newServer() *instance {
	f.launched++
	return &instance{name: fmt.Sprint("host-", f.launched), ip: fmt.Sprint(f.network, f.launched)}
}

func (f *fleet) launch(s *instance, binary string, flags ...string) {
	f.servers = append(f.servers, s)
	instances := ""
	for _, s := range f.servers {
		instances += s.ip + "\n"
	}
	f.write("instances", instances)
	log, err := os.OpenFile(filepath.Join(f.dir, s.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(f.t, err)
	defer log.Close()
	args := append([]string{
		"agent", "--parent-pipe", "--name", s.name, "--data-dir", filepath.Join(f.dir, s.name),
		"--gossip-bind", s.ip + ":7946", "--peer-bind", s.ip + ":7950", "--client-bind", s.addr(),
	}, flags...)
	s.Process, err = f.tree.Start(dev.Spec{Name: s.name, Path: binary, Args: args, Dir: f.dir, Env: dev.PlainEnvironment(), Log: log})
	check(f.t, err)
}

// terminate kills a server, and destroys its disk.
func (f *fleet) terminate(s *instance) {
	s.Kill()
	check(f.t, os.RemoveAll(filepath.Join(f.dir, s.name)))
	f.servers = slices.DeleteFunc(f.servers, func(other *instance) bool { return other == s })
}

// gate and hook are the two commands of docs/operating/autoscaling.md.
func (f *fleet) gate(s *instance) {
	f.t.Helper()
	f.must("node", "can-terminate", s.name, "--wait", "--timeout", eventually.Patience.String())
}

func (f *fleet) hook(s *instance) {
	f.t.Helper()
	f.until(s.name+" has left", "node", "drain", "--self", "--addr", s.addr())
}
