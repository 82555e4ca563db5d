package suite

import (
	"context"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
)

// A fleet is an autoscaling group. Its servers share the directory of 'diarchy init', and find each other through a stub of a
// cloud's API. Each is a process with a name, a data directory and an address on loopback, of which Linux has many.
type fleet struct {
	t            *testing.T
	cli          string
	dir, network string
	tree         *dev.Tree
	log          *log.Logger // of what the operator does
	takesFaults  bool        // its nodes accept Inject
	launched     int
	servers      []*instance // those that run, the oldest first
}

type instance struct {
	name, ip string
	config   []string // the flags of every start
	*dev.Process
}

func (s *instance) addr() string { return s.ip + ":7960" }

func (s *instance) hasExited() bool { return hasExited(s.Process) }

func hasExited(p *dev.Process) bool {
	select {
	case <-p.Done():
		return true
	default:
		return false
	}
}

// patience is the --timeout of a command that waits.
var patience = eventually.Patience.String()

func newFleet(t *testing.T, cli, engine string, initFlags ...string) *fleet {
	dir, err := shorttemp.Mkdir("fleet")
	check(t, err)
	f := &fleet{t: t, cli: cli, dir: dir, network: fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256)), tree: dev.NewTree()}
	f.log = log.New(io.Discard, "", 0)
	t.Cleanup(func() {
		f.tree.Kill()
		logs, _ := filepath.Glob(dir + "/*.log")
		for _, log := range logs {
			if err := dev.PanicIn(log); err != nil {
				t.Error(err)
			}
		}
		if t.Failed() || *keep {
			t.Logf("the nodes' files are left in %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	f.must(append([]string{"init", "--join", "exec://cat instances", "."}, initFlags...)...)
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

// publish updates the stub of the cloud's API.
func (f *fleet) publish() {
	instances := ""
	for _, s := range f.servers {
		instances += s.ip + "\n"
	}
	f.write("instances", instances)
}

// addresses asks that stub for the client addresses.
func (f *fleet) addresses() (addrs []string) {
	instances, _ := os.ReadFile(f.dir + "/instances") // it comes with the first server
	for ip := range strings.FieldsSeq(string(instances)) {
		addrs = append(addrs, (&instance{ip: ip}).addr())
	}
	return addrs
}

// execute runs the CLI with the operators' directory, and with the addresses of all servers. It is safe for concurrent use.
func (f *fleet) execute(args ...string) (stdout, stderr string, _ error) {
	addrs := f.addresses()
	if len(addrs) == 0 {
		addrs = []string{f.network + "1:7960"} // the CLI's default could be another cluster
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*eventually.Patience)
	defer cancel()
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, f.cli, args...)
	cmd.Dir, cmd.Stderr = f.dir, &messages
	cmd.Env = append(dev.PlainEnvironment(), "DIARCHY_ADDR="+strings.Join(addrs, ","), "DIARCHY_CA_FILE=client/ca.pem", "DIARCHY_TOKEN_FILE=client/token")
	out, err := cmd.Output()
	return string(out), messages.String(), err
}

// diarchy executes a command, and logs it. It returns all that the command has printed.
func (f *fleet) diarchy(args ...string) (string, error) {
	command, began := "diarchy "+strings.Join(args, " "), time.Now()
	stdout, stderr, err := f.execute(args...)
	out := stderr + stdout
	f.log.Printf("%s (%.1f s)%s", command, time.Since(began).Seconds(), indent(out))
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return out, err
}

// indent formats a text as the continuation of a log line.
func indent(text string) string {
	return strings.ReplaceAll(strings.TrimRight("\n"+text, "\n"), "\n", "\n\t\t\t")
}

// poll is eventually.NoError with longer pauses, for tries that start a process.
func poll(t *testing.T, what string, try func() error) {
	t.Helper()
	eventually.NoError(t, what, func() error {
		err := try()
		if err != nil {
			time.Sleep(time.Second)
		}
		return err
	})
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
	poll(f.t, strings.Join(args, " "), func() error {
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

// ownCertificate creates a server's certificate, and returns the flags for a node that does not issue its own.
func (f *fleet) ownCertificate(s *instance) []string {
	f.must("tls", "cert", "create", s.name, "--ip", s.ip, "--dns", "localhost", "--dir", "node")
	return []string{
		"-c", "node/groups.hcl", "--gossip-join", "exec://cat instances", "--gossip-encrypt-file", "node/gossip.key", "--client-token-file", "node/token",
		"--tls-ca-file", "node/ca.pem", "--tls-cert-file", "node/" + s.name + ".pem", "--tls-key-file", "node/" + s.name + "-key.pem",
	}
}

// fingerprint returns the name of a CA in 'tls status'.
func fingerprint(ca string) string {
	block, _ := pem.Decode([]byte(ca))
	return fmt.Sprintf("%.4x", sha256.Sum256(block.Bytes))
}

// awaitCertificates waits until a CA has signed the certificates of all servers.
func (f *fleet) awaitCertificates(ca string) {
	poll(f.t, "all certificates are new", func() error {
		out, stderr, _ := f.execute("tls", "status", "-o", "json")
		if strings.Count(out, `"authority": "`+fingerprint(ca)) < len(f.servers) {
			return errors.New(stderr + out)
		}
		return nil
	})
}

func (f *fleet) launch(s *instance, binary string, flags ...string) {
	f.servers = append(f.servers, s)
	f.publish()
	f.start(s, binary, flags...)
}

func (f *fleet) start(s *instance, binary string, flags ...string) {
	f.log.Print("start ", s.name)
	log, err := os.OpenFile(filepath.Join(f.dir, s.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(f.t, err)
	defer log.Close()
	parent := "--parent-pipe"
	if f.takesFaults {
		parent = "--parent-faults"
	}
	args := slices.Concat([]string{
		"agent", parent, "--name", s.name, "--data-dir", filepath.Join(f.dir, s.name),
		"--gossip-bind", s.ip + ":7946", "--peer-bind", s.ip + ":7950", "--client-bind", s.addr(),
	}, s.config, flags)
	s.Process, err = f.tree.Start(dev.Spec{Name: s.name, Path: binary, Args: args, Dir: f.dir, Env: dev.PlainEnvironment(), Log: log, Faults: f.takesFaults})
	check(f.t, err)
	if f.takesFaults {
		check(f.t, s.Inject(dev.Faults{}))
	}
}

// cutPower kills servers with their plugins.
func (f *fleet) cutPower(servers ...*instance) {
	var victims footprint.Processes
	for _, s := range servers {
		f.log.Print("kill ", s.name)
		victims = append(victims, footprint.Family(s.PID())...)
	}
	killAll(victims)
	for _, s := range servers {
		<-s.Done()
	}
}

// killAll finds all processes first, because an orphan is no longer ours.
func killAll(pids footprint.Processes) {
	var victims []*os.Process
	for _, pid := range pids {
		if p, err := offspring.Find(pid); err == nil {
			victims = append(victims, p)
		}
	}
	for _, p := range victims {
		_ = p.Signal(syscall.SIGKILL) // it may have ended with its parent
	}
}

// retire kills a server, and takes it out of the fleet.
func (f *fleet) retire(s *instance) {
	f.log.Print("terminate ", s.name)
	s.Kill()
	f.servers = slices.DeleteFunc(f.servers, func(other *instance) bool { return other == s })
	f.publish()
}

// terminate also destroys its disk.
func (f *fleet) terminate(s *instance) {
	f.retire(s)
	eventually.NoError(f.t, "its plugins have ended", func() error { return os.RemoveAll(filepath.Join(f.dir, s.name)) })
}

// gate and hook are the two commands of docs/operating/autoscaling.md.
func (f *fleet) gate(s *instance) {
	f.t.Helper()
	f.must("node", "can-terminate", s.name, "--wait", "--timeout", patience)
}

func (f *fleet) hook(s *instance) {
	f.t.Helper()
	f.until(s.name+" has left", "node", "drain", "--self", "--i-accept-loss", "--addr", s.addr())
}
