package suite

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// The first rollout comes from the previous release, with a certificate for each node, and drains each server by its hook. In
// the second, to another version number of this source, servers vanish without notice. Clients are given the address of one
// of the first.
func TestEveryServerIsReplacedTwice_long_python_typescript(t *testing.T) {
	languages := map[string][]string{"go": goCommand(), "python": pythonCommand(t), "typescript": typescriptCommand(t)}
	dir := t.TempDir()
	released, current, next := promises.BuildPrevious(t, dir), dir+"/current", dir+"/next"
	check(t, program.Diarchy(current))
	const number = " -X github.com/diarchy/diarchy/internal/release.number=99.0.0"
	if out, err := exec.Command("go", "run", program.Flags+number, "-exec", "cp", "../../cmd/diarchy", next).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	onFleets(t, current, func(f *fleet) {
		for range 3 {
			f.launchReleased(released)
		}
		f.must("ready", "--wait", "--timeout", patience)
		var apps []*application
		for language, command := range languages {
			apps = append(apps, f.startApplication(language, command))
		}
		for _, binary := range []string{current, next} {
			for _, old := range slices.Clone(f.servers) {
				f.launch(f.newServer(), binary, "-c", "node", "--replace-after", "3s")
				if f.gate(old); binary == current {
					f.hook(old)
				}
				f.terminate(old)
				for _, a := range apps {
					a.goesOn()
				}
			}
		}
		f.until("All is well: 3 nodes", "status")
		equal(f.t, "the nodes of the last release", strings.Count(f.must("status"), "99.0.0"), 3)
		for _, a := range apps {
			a.finish()
		}
	})
}

func (f *fleet) launchReleased(binary string) {
	s := f.newServer()
	f.launch(s, binary, append(f.ownCertificate(s), "--gossip-bootstrap-expect", "3")...)
}

// The steps are those of "Replace the CA" in docs/operating/rotate-secrets.md. A server is replaced after each, because only
// new connections try the certificates.
func TestCAIsReplacedUnderLoad_long(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	onFleets(t, binary, func(f *fleet) {
		for range 3 {
			f.launch(f.newServer(), binary, "-c", "node", "--gossip-bootstrap-expect", "3")
		}
		f.must("ready", "--wait", "--timeout", patience)
		check(f.t, os.Mkdir(f.dir+"/new", 0o700))
		f.must("tls", "ca", "create", "--dir", "new")
		fresh := f.read("new/ca.pem")
		both := f.read("node/ca.pem") + fresh
		f.write("client/ca.pem", both)
		app := f.startApplication("go", goCommand())

		f.write("node/ca.pem", both)
		last := f.servers[2]
		f.launch(f.newServer(), binary, "-c", "node")
		f.hook(last)
		f.terminate(last)
		app.goesOn()

		f.write("node/ca-key.pem", f.read("new/ca-key.pem"))
		f.awaitCertificates(fresh)
		f.loseDisk(f.servers[0])
		app.goesOn()

		f.write("node/ca.pem", fresh)
		f.write("client/ca.pem", fresh)
		f.loseDisk(f.servers[0])
		f.until("All is well: 3 nodes", "status")
		app.finish()
	})
}

func (f *fleet) loseDisk(s *instance) {
	f.gate(s)
	f.terminate(s)
	f.launch(s, f.cli, "-c", "node")
	if out, err := f.diarchy("node", "can-terminate", f.servers[0].name); err == nil {
		f.t.Fatalf(mark.Unsafe+"with one voter lost: %s", out)
	}
	f.must("node", "refill", s.name, "--timeout", patience)
}

func onFleets(t *testing.T, cli string, test func(*fleet)) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			test(newFleet(t, cli, engine))
		})
	}
}

// An application has one client, which must never see an error. It holds a lock, writes one key after the other, and expects
// each from its one watch.
type application struct {
	*driver
	name    string
	token   int64
	written atomic.Int64
	stop    func()
}

func (f *fleet) startApplication(name string, command []string) *application {
	s := settings{Addresses: []string{f.servers[0].addr()}, CA: f.dir + "/client/ca.pem", Token: strings.TrimSpace(f.read("client/token"))}
	a := &application{driver: startDriver(f.t, command, s), name: name}
	a.token = a.do(request{Op: "lock", Name: "lock", Key: "locks/" + name, TTL: 15}).Number
	a.do(request{Op: "put", Key: a.key(0)})
	a.do(request{Op: "watch", Name: "watch", Key: name + "/"})
	equal(f.t, "the first key", a.next("watch").Key, a.key(0))
	var stopped atomic.Bool
	var working sync.WaitGroup
	working.Go(func() {
		for !stopped.Load() && a.step() {
			time.Sleep(10 * time.Millisecond) // the nodes need the processor too
		}
	})
	a.stop = func() { stopped.Store(true); working.Wait() }
	f.t.Cleanup(func() { a.kill(); a.stop() })
	return a
}

func (a *application) key(n int64) string { return fmt.Sprintf("%s/%07d", a.name, n) }

func (a *application) step() bool {
	key := a.key(a.written.Load() + 1)
	r := a.begin(request{Op: "put", Key: key})()
	for r.Code == "" && r.Key == "" { // a mark of progress has no key either
		r = a.begin(request{Op: "next", Name: "watch"})()
	}
	if r.Code != "" || r.Key != key {
		a.t.Errorf("writing and watching %s: %+v", key, r)
		return false
	}
	a.written.Add(1)
	return true
}

func (a *application) goesOn() {
	a.t.Helper()
	want := a.written.Load() + 20
	eventually.True(a.t, a.name+" goes on writing", func() bool { return a.written.Load() >= want || a.t.Failed() })
	if a.t.Failed() {
		a.t.FailNow()
	}
}

func (a *application) finish() {
	a.goesOn()
	a.stop()
	keys := strings.Fields(a.do(request{Op: "list", Key: a.name + "/"}).Value)
	equal(a.t, mark.Unsafe+"the acknowledged keys of "+a.name, int64(len(keys)), a.written.Load()+1)
	equal(a.t, "the lock of "+a.name, a.do(request{Op: "get", Key: "locks/" + a.name}).Number, a.token)
	a.do(request{Op: "unlock", Name: "lock"}) // this fails if the client has ever doubted the lock
	a.t.Logf("%s has written and watched %d keys", a.name, len(keys))
}
