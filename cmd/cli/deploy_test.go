//go:build unix

package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// goProject is what 'plugin new' copies. It and the projects in other languages take addApple.
const (
	goProject = "../../internal/app/scaffold/project"
	addApple  = `{"add":{"item":"apples","count":1}}`
)

// A site is three nodes with TLS, and the keys "ann" and "bob".
type site struct {
	*dev.Cluster
	t        *testing.T
	dir      string
	settings string // of the block "deploy"
	tls      *tls.Config
}

func newSite(t *testing.T, settings string) *site {
	s := &site{t: t, dir: tempHere(t), settings: settings, tls: &tls.Config{RootCAs: x509.NewCertPool()}}
	must(t, "tls", "ca", "create", "--dir", s.dir)
	for _, node := range []string{"n1", "n2", "n3"} {
		must(t, "tls", "cert", "create", node, "--dir", s.dir, "--ip", "127.0.0.1")
	}
	s.tls.RootCAs.AppendCertsFromPEM([]byte(readAll(t, s.file("ca.pem"))))
	keygen(t, s.file("ann"), "")
	keygen(t, s.file("bob"), "")
	s.allow("ann")
	s.startAnew()
	return s
}

func keygen(t *testing.T, file, passphrase string) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip(err)
	}
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-a", "1", "-N", passphrase, "-f", file).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func (s *site) file(name string) string { return filepath.Join(s.dir, name) }

func (s *site) allow(key string) {
	write(s.t, s.file("signers"), "orders "+readAll(s.t, s.file(key+".pub")))
}

// startAnew starts a cluster that has nothing but its configuration.
func (s *site) startAnew() {
	s.Cluster = newAgents(s.t, dev.ClusterConfig{Binary: binary, Dir: tempHere(s.t), Nodes: 3, OwnTimeouts: true, AnyPorts: true, TLS: s.tls, BlocksOf: func(i int) string {
		node := s.file(fmt.Sprint("n", i+1))
		return steady + fmt.Sprintf("replace_after = \"2s\"\ntls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}\ndeploy {\n signers_file = %q\n%s\n}\n",
			s.file("ca.pem"), node+".pem", node+"-key.pem", s.file("signers"), s.settings)
	}})
	s.check(s.Start(eventually.Context(s.t)))
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// expect runs a command on the cluster, and returns its output, which must match a pattern.
func (s *site) expect(code int, pattern string, args ...string) string {
	s.t.Helper()
	out, got := diarchy(s.t, append(args, "--addr", s.Nodes[0].ClientAddr(), "--ca-file", s.file("ca.pem"), "--timeout", "2m")...)
	if s.t.Logf("diarchy %s\n%s", strings.Join(args, " "), out); got != code || !regexp.MustCompile("(?s)"+pattern).MatchString(out) {
		s.t.Fatalf("exit code %d, expected %d and %q", got, code, pattern)
	}
	return out
}

var sentBuild = regexp.MustCompile(`sending (\S+)`)

// deploy returns the name of the build, if it was sent.
func (s *site) deploy(code int, pattern string, args ...string) string {
	s.t.Helper()
	out := s.expect(code, pattern, append([]string{"deploy", "--group", "orders", "--key", s.file("ann")}, args...)...)
	return append(sentBuild.FindStringSubmatch(out), "", "")[1]
}

func (s *site) allRun(build string) {
	s.t.Helper()
	eventually.NoError(s.t, "all replicas run "+build, func() error {
		status, err := s.Status(s.t.Context(), "orders")
		for _, r := range status.GetReplicas() {
			if m := r.GetMachine(); m.GetRuns() != "deployed:"+build {
				return fmt.Errorf("%s runs %s: %s", r.GetName(), m.GetRuns(), m.GetError())
			}
		}
		if err != nil {
			return err
		}
		return dev.AllRunning(3)(status)
	})
}

// underLoad calls a function while a client adds apples. No request may fail, and none may count twice.
func (s *site) underLoad(do func()) (apples int64) {
	c, err := client.New(client.Config{Addresses: s.ClientAddrs(), TLS: s.tls})
	s.check(err)
	defer c.Close()
	var added atomic.Int64
	var adding sync.WaitGroup
	ctx, stop := context.WithCancel(context.Background())
	adding.Go(func() {
		for notify.Sleep(ctx, 5*time.Millisecond) { // the pause leaves processor time for the nodes
			var stock struct{ Count int64 }
			r, err := c.Group("orders").Propose(eventually.Context(s.t), []byte(addApple))
			if err != nil {
				s.t.Errorf("a request has failed: %v", err)
				return
			}
			if err := json.Unmarshal(r.Value, &stock); err != nil || stock.Count != added.Add(1) {
				s.t.Errorf(mark.Unsafe+"the answer %s after %d apples", r.Value, added.Load())
			}
		}
	})
	defer func() { stop(); adding.Wait(); apples = added.Load() }()
	eventually.True(s.t, "the load has begun", func() bool { return added.Load() > 10 })
	do()
	from := added.Load()
	eventually.True(s.t, "the load goes on", func() bool { return added.Load() > from+10 })
	return 0
}

// shipAndLose takes a project through the life of a cluster. "mend" returns the arguments for its second build.
func (s *site) shipAndLose(engine string, project []string, mend func() []string) (second string) {
	s.deploy(1, "does not allow the key.*nothing was changed", append(project, "--key", s.file("bob"))...)
	s.deploy(2, "no_such", append(project, "--dry-run", "--option", "no_such=1")...)
	s.deploy(0, "would be created", append(project, "--dry-run")...)
	first := s.deploy(0, "created group orders", append(project, "--engine", engine)...)
	s.allRun(first)
	for _, n := range s.Nodes {
		s.check(os.RemoveAll(n.DataDir + "/programs"))
	}
	s.deploy(0, "it is on n1, n2, n3.*nothing to do", project...)
	s.expect(0, "", "group", "transfer", "orders", "n1")
	s.check(s.Nodes[2].Process().Signal(syscall.SIGTERM))
	eventually.True(s.t, "n3 has stopped", s.Nodes[2].Ended)
	apples := s.underLoad(func() {
		project = mend()
		s.deploy(0, "nothing was changed", append(project, "--dry-run")...)
		second = s.deploy(0, "no answer from n3.*group orders runs", project...)
		s.check(s.Nodes[2].Start())
		s.allRun(second)
		s.deploy(0, "group orders runs "+regexp.QuoteMeta(first), "--back")
		s.deploy(0, regexp.QuoteMeta(second)+` +has run.*`+regexp.QuoteMeta(first)+" +runs", "--history")
		s.deploy(0, "group orders runs "+regexp.QuoteMeta(second), project...)
	})
	if audit := readAll(s.t, s.Nodes[0].DataDir+"/audit.log"); !regexp.MustCompile(`programs".*SHA256:.*` + regexp.QuoteMeta(second)).MatchString(audit) {
		s.t.Errorf("the audit log lacks the key and the build:\n%s", audit)
	}

	s.Nodes[1].Process().Kill()
	s.check(os.RemoveAll(s.Nodes[1].DataDir))
	s.check(s.Nodes[1].Start())
	s.allRun(second)

	s.expect(0, "", "group", "export", "orders", s.file("export"))
	s.expect(2, "--signers", "plugin", "replay", s.file("export"), "deployed:orders")
	s.expect(0, "", "plugin", "replay", s.file("export"), "deployed:orders", "--signers", s.file("signers"))
	s.expect(0, "", "plugin", "verify", "deployed:orders/"+first, "--from", "deployed:orders/"+first, "--signers", s.file("signers"), "--n", "100", "--check", "upgrade")
	s.expect(0, "", "backup", "save", s.file("backup"))
	s.expect(0, "verified +orders", "backup", "verify", s.file("backup"))

	write(s.t, s.file("old"), readAll(s.t, s.file("signers")))
	s.allow("bob")
	s.expect(1, "was not run", "plugin", "replay", s.file("export"), "deployed:orders", "--signers", s.file("signers"))
	s.deploy(2, "--signers", "--sign-again", second, "--key", s.file("bob"))
	s.deploy(1, "was not signed again", "--sign-again", second, "--key", s.file("bob"), "--signers", s.file("signers"))
	s.deploy(0, "is signed by", "--sign-again", second, "--key", s.file("bob"), "--signers", s.file("old"))
	s.deploy(1, "--sign-again", "--back")
	s.Kill()
	s.startAnew()
	s.expect(1, "--signers, and sign again with --key", "backup", "restore", s.file("backup"))
	for _, verb := range []string{"restore", "verify"} {
		s.expect(2, "--signers", "backup", verb, s.file("backup"), "--key", s.file("bob"))
		s.expect(1, "was not signed again", "backup", verb, s.file("backup"), "--key", s.file("bob"), "--signers", s.file("signers"))
	}
	s.expect(0, "restored +orders", "backup", "restore", s.file("backup"), "--key", s.file("bob"), "--signers", s.file("old"))
	s.allow("ann")
	s.expect(0, fmt.Sprintf(`"count": ?%d\b`, apples+1), "propose", "orders", addApple)
	s.allRun(second)
	return second
}

func TestDeployInGo_long(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		project := []string{goProject, "--name", "orders"}
		newSite(t, "").shipAndLose(engine, project, func() []string { return append(project, "--version", "1b") })
	})
}

func (s *site) newProject(language string) string {
	must(s.t, "plugin", "new", s.file("orders"), "--lang", language)
	return s.file("orders")
}

func edit(t *testing.T, file, from, to string) {
	t.Helper()
	text := readAll(t, file)
	if !strings.Contains(text, from) {
		t.Fatalf("%s lacks %q", file, from)
	}
	write(t, file, strings.Replace(text, from, to, 1))
}

func TestDeployInPython_long_python(t *testing.T) {
	interpreter, err := python.Interpreter(t.Context())
	if err != nil {
		t.Skip(err)
	}
	s := newSite(t, fmt.Sprintf("python = %q", interpreter))
	project := s.newProject("python")
	source := filepath.Join(project, "machine.py")
	// Only the author's environment has these libraries.
	s.check(exec.Command(interpreter, "-m", "venv", "--without-pip", filepath.Join(project, ".venv")).Run())
	packages, _ := filepath.Glob(filepath.Join(project, ".venv/lib/*/site-packages"))
	install := func(name, requires, file, text string) {
		info := filepath.Join(packages[0], name+"-1.0.dist-info")
		s.check(os.Mkdir(info, 0o700))
		write(t, info+"/METADATA", "Name: "+name+"\nVersion: 1.0\n"+requires)
		write(t, info+"/RECORD", file+",,\n")
		write(t, info+"/top_level.txt", name+"\n")
		write(t, filepath.Join(packages[0], file), text)
	}
	install("words", "Requires-Dist: letters>=1\nRequires-Dist: fast; extra == 'fast'\n", "words.py", "from letters import SORRY\n")
	install("letters", "", "letters.py", "SORRY = 'sorry'\n")
	install("fast", "", "fast.abi3.so", "")
	edit(t, source, "from dataclasses", "import fast\nfrom dataclasses")
	s.deploy(1, "each node must have: fast 1.0.*No module named 'fast'.*nothing was changed", project)
	edit(t, source, "import fast", "import words")
	s.deploy(0, "with the libraries letters 1.0, words 1.0\n", project, "--dry-run")
	s.shipAndLose("raft", []string{project}, func() []string {
		edit(t, source, `raise Refused("not enough in stock")`, "raise KeyError(words.SORRY)")
		return []string{project}
	})

	diarchy(t, "propose", "orders", `{"take":{"item":"pears","count":1}}`, "--addr", s.Nodes[0].ClientAddr(), "--ca-file", s.file("ca.pem"), "--timeout", "1s")
	eventually.True(t, "the group has halted", func() bool {
		status, _ := s.Status(t.Context(), "orders")
		return leadingMachine(status).GetHalted() != nil
	})
	s.deploy(1, "crashes this very build", project)
	edit(t, source, "KeyError", "ValueError")
	s.deploy(1, "ValueError.*nothing was changed", project)
	edit(t, source, "ValueError", "Refused")
	s.deploy(0, "nothing was changed", project, "--dry-run")
	s.deploy(2, "--replay cannot begin", project, "--replay")
	s.deploy(0, "is halted at command.*group orders runs", project)
	s.expect(1, "sorry", "propose", "orders", `{"take":{"item":"pears","count":1}}`)
}

func TestDeployInTypeScript_long_typescript(t *testing.T) {
	modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
	node, err := typescript.Interpreter(t.Context())
	if _, lacks := os.Stat(modules); err != nil || lacks != nil {
		t.Skipf("needs Node, and 'npm ci' in sdks/typescript: %v, %v", err, lacks)
	}
	s := newSite(t, fmt.Sprintf("node = %q", node))
	project := s.newProject("typescript")
	s.check(os.Symlink(modules, s.file("node_modules")))
	s.check(os.Mkdir(project+"/node_modules", 0o700))
	s.check(os.Symlink("../diarchy", project+"/node_modules/diarchy"))
	s.shipAndLose("vsr", []string{project}, func() []string {
		edit(t, project+"/machine.ts", "not enough in stock", "sold out")
		must(t, "plugin", "build", project)
		return []string{project + "/bin/orders"}
	})
}

// A deploy builds with -trimpath, so it may share no compiled package with the tests. This project imports almost none.
// It runs a program of the test instead, which works because the shim of a version manager turns the confinement off.
func TestDevNeedsNoKey_extended(t *testing.T) {
	t.Parallel()
	project := tempHere(t)
	write(t, project+"/go.mod", "module orders\n")
	write(t, project+"/main.go", fmt.Sprintf(`package main

import "syscall"

func main() { panic(syscall.Exec(%q, []string{"diarchy", "plugin-serve", "kv"}, syscall.Environ())) }
`, binary))
	shim := filepath.Join(tempHere(t), "python")
	if err := os.WriteFile(shim, []byte("#!/bin/sh\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	deployToDev(t, []string{project, "--name", "orders"}, func(addr string) {
		must(t, "kv", "put", "apples", "1", "--group", "orders", "--addr", addr)
	}, "DIARCHY_PYTHON="+shim)
}

func TestDevTakesANewProject_long(t *testing.T) {
	t.Parallel()
	deployToDev(t, []string{goProject}, func(addr string) {
		if got := must(t, "propose", "orders", addApple, "--addr", addr); !strings.Contains(got, `"count":1`) {
			t.Errorf("propose gave %q", got)
		}
	})
}

// deployToDev deploys a project without a key, as the group "orders".
func deployToDev(t *testing.T, project []string, use func(addr string), env ...string) {
	d := start(t, append(env, "TMPDIR="+tempHere(t)), smallDev...)
	addr := d.await(t, `DIARCHY_ADDR=(\S+)`)[1]
	must(t, append([]string{"deploy", "--group", "orders", "--replicas", "1", "--addr", addr}, project...)...)
	use(addr)
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.wait(t)
}

func TestKeyInTheAgentSigns(t *testing.T) {
	dir := tempHere(t)
	key, socket := filepath.Join(dir, "key"), filepath.Join(dir, "agent")
	keygen(t, key, "")
	t.Setenv("SSH_AUTH_SOCK", socket)
	agent := exec.Command("ssh-agent", "-D", "-a", socket)
	if err := agent.Start(); err != nil {
		t.Skip(err)
	}
	defer func() { _ = agent.Process.Kill(); _ = agent.Wait() }()
	if _, err := signerOf(deployCommand(), key+".pub"); !strings.Contains(fmt.Sprint(err), "ssh-add") {
		t.Errorf("a key that the agent lacks: %v", err)
	}
	eventually.NoError(t, "the agent has the key", func() error { return exec.Command("ssh-add", key).Run() })
	if err := exec.Command("ssh-keygen", "-p", "-a", "1", "-P", "", "-N", "a passphrase", "-f", key).Run(); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{key, key + ".pub"} {
		sign, err := signerOf(deployCommand(), file)
		if err != nil {
			t.Fatal(err)
		}
		b := programs.Build{Name: "orders", Language: programs.Python, Files: []programs.File{programs.FileOf(programs.AnySystem, []byte("a"))}}
		signers, _ := programs.ParseSigners("orders " + readAll(t, key+".pub"))
		if head, err := sign(b); err != nil || signers.Check(head) != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}
