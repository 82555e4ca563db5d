package suite

import (
	"crypto/rand"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

var withProxies = flag.Bool("proxies", false, "run TestProxies, which needs haproxy, nginx, caddy and curl")

// A balancer is a configuration of docs/operating/load-balancers.md. Its commands run in the fleet's directory.
type balancer struct {
	name, engine string
	title        string // the comment with which its block begins
	ca           string // that clients trust
	run, reload  string
	reloaded     string // in its log, when the old configuration has stopped serving
}

const (
	runHAProxy    = "haproxy -W -db -f proxy.conf"
	reloadHAProxy = "kill -USR2 $(cat proxy.pid)"
	caddyFlags    = " --adapter caddyfile --config proxy.conf"
)

// withCurl gets the web UI, and writes with the HTTP API.
const withCurl = `for version in --http1.1 --http2; do
	set -- curl $version -fsS -o /dev/null --cacert %[1]s -H "Authorization: Bearer $(cat client/token)"
	"$@" https://%[2]s/ && "$@" -X PUT -d hello https://%[2]s/v1/groups/kv/kv/greeting || exit
done`

// withRepeats checks that a compare-and-set gets a key, that no other write does, and that the client's own key stays.
const withRepeats = `put() { curl -fsS -D - -o /dev/null --cacert %[1]s -H "Authorization: Bearer $(cat client/token)" -X PUT -d ann "$@"; }
seat=https://%[2]s/v1/groups/kv/kv/seat
put "${seat}1?cas=0" | grep -i 'diarchy-idempotent: true' &&
	! put "${seat}1" | grep -i diarchy-idempotent &&
	put "${seat}2?cas=0" -H 'Idempotency-Key: own' &&
	put "${seat}2?cas=0" -H 'Idempotency-Key: own' | grep -i 'diarchy-duplicate: true'`

var terminatingHAProxy = balancer{"haproxy-http", "vsr", "haproxy.cfg for TLS termination", "public.pem", runHAProxy, reloadHAProxy, "Former worker"}

var balancers = []balancer{
	{"haproxy-tcp", "raft", "haproxy.cfg for TCP passthrough", "ca.pem", runHAProxy, reloadHAProxy, "Former worker"},
	terminatingHAProxy,
	{"nginx", "raft", "nginx.conf", "public.pem",
		"nginx -p . -e stderr -c proxy.conf -g 'daemon off; pid nginx.pid; error_log stderr notice;'", "kill -HUP $(cat proxy.pid)", "exited with code 0"},
	{"caddy", "vsr", "Caddyfile", "public.pem", "caddy run" + caddyFlags, "caddy reload --force" + caddyFlags, "load complete"},
}

// TestProxies runs the page's configurations: see 'make proxies'.
func TestProxies(t *testing.T) {
	if !*withProxies {
		t.Skip("needs -proxies")
	}
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	drivers := map[string][]string{"go": goCommand(), "python": pythonCommand(t), "typescript": typescriptCommand(t)}
	for _, b := range balancers {
		t.Run(b.name, func(t *testing.T) {
			f := hiddenFleet(t, binary, b.engine)
			addr := b.start(f)
			through := []string{"--addr", "https://" + addr, "--ca-file", b.ca}
			f.until("", append([]string{"kv", "put", "greeting", "hello", "--group", "kv"}, through...)...)

			check(t, f.script(fmt.Sprintf(withCurl, b.ca, addr)).Run())
			if b.name == "nginx" {
				check(t, f.script(fmt.Sprintf(withRepeats, b.ca, addr)).Run())
			}

			load := &steadyLoad{t: t}
			defer load.stop()
			for name, command := range drivers {
				s := settings{Addresses: []string{addr}, CA: filepath.Join(f.dir, b.ca), Token: strings.TrimSpace(f.read("client/token"))}
				load.add(name, startDriver(t, command, s))
			}
			load.awaitProgress()
			for _, s := range f.servers {
				check(t, s.Stop(eventually.Context(t)))
				load.awaitProgress()
				f.start(s, binary)
				f.until("", "ready", "--for", "restart", "--addr", s.addr())
				f.until("", "status")
				load.awaitProgress()
			}
			check(t, f.script(b.reload).Run())
			eventually.True(t, "the proxy has reloaded", func() bool { return strings.Contains(f.read("proxy.out"), b.reloaded) })
			load.awaitProgress()
			load.stop()

			deployAndRestore(f, func(args ...string) string { return f.must(append(args, through...)...) })
		})
	}
}

// hiddenFleet starts three nodes that advertise addresses at which nothing answers.
func hiddenFleet(t *testing.T, binary, engine string) *fleet {
	f := newFleet(t, binary, engine, "--host", "localhost")
	check(t, f.script(`ssh-keygen -q -t ed25519 -N '' -f signer && echo "app $(cat signer.pub)" > signers`).Run())
	f.write("node/deploy.hcl", fmt.Sprintf("deploy { signers_file = %q }\n", f.dir+"/signers"))
	for range 3 {
		s := f.newServer()
		s.config = []string{"-c", "node", "--client-advertise", blackHole(t, s.ip)}
		f.launch(s, binary, "--gossip-bootstrap-expect", "3")
	}
	for _, s := range f.servers {
		f.until("", "ready", "--addr", s.addr())
	}
	return f
}

// script returns a shell command that keeps its files in the fleet's directory.
func (f *fleet) script(text string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", text)
	cmd.Dir, cmd.Stderr = f.dir, f.t.Output()
	cmd.Env = []string{"HOME=" + f.dir, "PATH=" + os.Getenv("PATH") + ":/usr/sbin"}
	return cmd
}

// start returns the proxy's address. Its own certificate is from a CA that the cluster does not know.
func (b balancer) start(f *fleet) string {
	t := f.t
	ca, own := certs.Pair{Cert: f.dir + "/public.pem", Key: f.dir + "/public.key"}, certs.Pair{Cert: f.dir + "/own.pem", Key: f.dir + "/own.key"}
	check(t, certs.CreateCA(ca, certs.CAOptions{}))
	check(t, certs.CreateLeaf(ca, own, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "proxy"}}))
	f.write("proxy.pem", f.read("own.pem")+f.read("own.key"))
	f.write("ca.pem", f.read("client/ca.pem"))
	port, err := dev.Port(0, map[int]bool{})
	check(t, err)
	f.write("proxy.conf", b.config(f, port))

	cmd := f.script("echo $$ > proxy.pid; exec " + b.run + " > proxy.out 2>&1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	check(t, cmd.Start())
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	t.Cleanup(func() { _ = offspring.SignalGroup(cmd.Process.Pid, syscall.SIGKILL); <-ended })
	eventually.NoError(t, "the proxy listens", func() error {
		select {
		case <-ended:
			t.Fatalf("the proxy has ended:\n%s", f.read("proxy.out"))
		default:
		}
		conn, err := net.Dial("tcp", dev.Loopback(port))
		if err == nil {
			conn.Close()
		}
		return err
	})
	return fmt.Sprint("localhost:", port)
}

// config returns the page's block for this host. A reload also ends old connections sooner, so that the test sees it.
func (b balancer) config(f *fleet, port int) string {
	page, err := os.ReadFile("../../docs/operating/load-balancers.md")
	check(f.t, err)
	_, rest, found := strings.Cut(string(page), "\n# "+b.title+"\n")
	equal(f.t, "the page has the block", found, true)
	block, _, _ := strings.Cut(rest, "```")
	return strings.NewReplacer(
		"10.0.0.", f.network, "/etc/diarchy-proxy", f.dir, "diarchy.example", "localhost", " 10m", " 2s",
		"bind :443", "bind "+dev.Loopback(port), "listen 443", "listen "+dev.Loopback(port), ":443 {", fmt.Sprintf(":%d {\nbind 127.0.0.1", port),
		"auto_https off", "auto_https off\nadmin unix/"+f.dir+"/admin",
		"access_log off;", "access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;",
	).Replace(block)
}

// steadyLoad has clients count under one lock, and watch their counters. Each also holds a lock throughout.
type steadyLoad struct {
	t       *testing.T
	rounds  []*atomic.Int64
	holders atomic.Int32
	stopped atomic.Bool
	workers sync.WaitGroup
}

func (l *steadyLoad) add(name string, d *driver) {
	rounds, counter := new(atomic.Int64), "count/"+name
	l.rounds = append(l.rounds, rounds)
	d.do(request{Op: "lock", Name: "held", Key: "held/" + name, TTL: 15})
	d.do(request{Op: "watch", Name: "w", Key: counter})
	d.do(request{Op: "next", Name: "w"})
	var slowest time.Duration
	do := func(r request) reply {
		r.Timeout = 10 // the default of Python and TypeScript
		began := time.Now()
		a := d.begin(r)()
		slowest = max(slowest, time.Since(began))
		if a.Code != "" {
			l.t.Errorf("%s, %s: %+v", name, r.Op, a)
		}
		return a
	}
	l.workers.Go(func() {
		for !l.stopped.Load() && !l.t.Failed() {
			if do(request{Op: "lock", Name: "turn", Key: "turn", TTL: 15}).Code != "" {
				return
			}
			holders := l.holders.Add(1)
			sum := do(request{Op: "add", Key: counter, Number: 1}).Number
			l.holders.Add(-1)
			do(request{Op: "unlock", Name: "turn"})
			change := reply{Kind: "progress"}
			for change.Kind == "progress" && !l.t.Failed() {
				change = do(request{Op: "next", Name: "w"})
			}
			if n := rounds.Add(1); !l.t.Failed() && (holders != 1 || sum != n || change.Value != fmt.Sprint(n)) {
				l.t.Errorf("%s, round %d: %d hold the lock, the sum is %d, and the watch has %+v", name, n, holders, sum, change)
			}
		}
		do(request{Op: "unlock", Name: "held"}) // it fails if the lock was lost
		l.t.Logf("%s: %d rounds, and the slowest call took %.1f s", name, rounds.Load(), slowest.Seconds())
	})
}

func (l *steadyLoad) awaitProgress() {
	l.t.Helper()
	for _, rounds := range l.rounds {
		goal := rounds.Load() + 5
		eventually.True(l.t, "the clients go on", func() bool { return rounds.Load() >= goal || l.t.Failed() })
	}
	if l.t.Failed() {
		l.t.Fatal("a client has failed before this step")
	}
}

func (l *steadyLoad) stop() {
	l.stopped.Store(true)
	l.workers.Wait()
}

func deployAndRestore(f *fleet, cli func(args ...string) string) {
	f.must("plugin", "new", "app", "--lang", "python")
	deploy := []string{"deploy", "app", "--group", "app", "--key", "signer"}
	cli(deploy...)
	f.write("app/machine.py", f.read("app/machine.py")+"\nRELEASE = 2\n")
	cli(deploy...)

	for i := range 20 { // the backup exceeds the usual limit for a request's body, 1 MiB
		value := make([]byte, 60_000)
		rand.Read(value)
		cli("kv", "put", fmt.Sprint("ballast/", i), fmt.Sprintf("%x", value), "--group", "kv")
	}
	cli("backup", "save", "saved.backup")
	cli("kv", "put", "greeting", "later", "--group", "kv")
	for _, group := range []string{"kv", "app"} {
		cli("backup", "restore", "saved.backup", "--group", group, "--confirm", group)
	}
	equal(f.t, "the restored key", strings.TrimSpace(cli("kv", "get", "greeting", "--group", "kv")), "hello")
}
