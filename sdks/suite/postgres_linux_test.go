package suite

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/sdks/python"
)

var withPostgres = flag.Bool("postgres", false, "run TestPostgresSink, which needs PostgreSQL and psycopg")

// ordersMachine emits the numbers from 1 on, each once. So its command may be repeated. PostgreSQL rejects NUL in text and jsonb.
const ordersMachine = `from diarchy.plugin import SqlMachine, command, serve

class Orders(SqlMachine):
    name = "orders"
    version = "1"
    migrations = ("create table paid (last integer not null) strict; insert into paid values (0)",)

    @command
    def pay(self, through: int) -> None:
        (last,) = self.db.execute("select last from paid").fetchone()
        for order in range(last + 1, min(through, last + 1000) + 1):
            self.emit(f"paid/{order}\0", {"order": order, "note": "\0"})
            self.db.execute("update paid set last = ?", (order,))
        self.emit("audit", through)

    @command
    def spoil(self) -> None:
        self.emit("paid/spoiled", b"no JSON")

if __name__ == "__main__":
    serve(Orders)
`

// TestPostgresSink runs the sink of docs/developing/consumers.md as printed: see 'make postgres'.
func TestPostgresSink(t *testing.T) {
	if !*withPostgres {
		t.Skip("needs -postgres")
	}
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			r := newReporting(t, binary, engine)
			sink := r.startSink()
			r.payDuring(func() { r.awaitStored(20_000, sink); sink.Kill() })
			r.payDuring(r.losePower)
			r.payDuring(func() { r.deploy("--version", "2") })
			r.payDuring(r.replaceServers)
			t.Logf("PostgreSQL has %d events, and the backlog is:\n%s", r.stored(), r.must("consumer", "list", "orders"))

			for _, events := range []int{60_000, 100_000} {
				sink := r.startSink()
				r.awaitStored(events, sink)
				sink.Kill()
			}
			sinks := []*dev.Process{r.startSink(), r.startSink()}
			r.payDuring(func() {})
			r.awaitStored(r.paid, sinks...)
			r.until("All is well: 3 nodes", "status")
			equal(t, mark.Unsafe+"the rows, their ids, and the rows in their place", r.db.query(`
				select count(*), count(distinct id), count(*) filter (where substring(data::text from '[0-9]+')::int = n and topic = 'paid/' || n || '?')
				from (select *, row_number() over (order by id) n from events) numbered`), "200000|200000|200000")
		})
		t.Run(engine+" with a failing event", func(t *testing.T) { newReporting(t, binary, engine).skipFailingEvent() })
	}
}

// skipFailingEvent restarts the sink as a supervisor does, and then follows docs/runbooks/consumers.md.
func (r *reporting) skipFailingEvent() {
	for _, command := range []string{`{"pay":{"through":200}}`, `{"spoil":{}}`, `{"pay":{"through":205}}`} {
		r.must("propose", "orders", command)
	}
	for starts := 0; r.stored() < 200; starts++ {
		if starts == 20 {
			r.t.Fatalf("PostgreSQL has only %d events:\n%s", r.stored(), r.read("sink.out"))
		}
		sink := r.startSink()
		eventually.True(r.t, "the sink exits", func() bool { return hasExited(sink) })
	}
	list := strings.Fields(r.must("consumer", "list", "orders"))
	if said := r.must("consumer", "skip", "orders", "reporting", "--through", list[len(list)-1]); !strings.Contains(said, "dropped 1 event:") {
		r.t.Error(said)
	}
	r.awaitStored(205, r.startSink())
	equal(r.t, mark.Unsafe+"the rows, and their topics", r.db.query("select count(*), count(distinct topic) from events"), "205|205")
}

// reporting is a fleet with the group "orders", and the database of its consumer.
type reporting struct {
	*fleet
	db   *postgres
	paid int
}

func newReporting(t *testing.T, binary, engine string) *reporting {
	r := &reporting{db: startPostgres(t), fleet: newFleet(t, binary, engine)}
	sink := printedBlock(t, "python sink.py")
	if lines := strings.Count(sink, "\n"); lines > 25 {
		t.Errorf("the sink has %d lines", lines)
	}
	r.write("sink.py", sink)
	r.db.query(printedBlock(t, "sql sink.sql"))
	r.startOrders(engine, ordersMachine)
	r.must("consumer", "create", "orders", "reporting", "--topic", "paid/", "--prefix")
	return r
}

// startOrders starts three servers, and deploys a state machine in Python as the group "orders".
func (r *reporting) startOrders(engine, machine string) {
	check(r.t, r.script(`ssh-keygen -q -t ed25519 -N '' -f signer && echo "orders $(cat signer.pub)" > signers`).Run())
	r.write("node/deploy.hcl", fmt.Sprintf("deploy { signers_file = %q }\n", r.dir+"/signers"))
	for range 3 {
		r.launch(r.newServer(), r.cli, "-c", "node", "--gossip-bootstrap-expect", "3")
	}
	r.until("All is well: 3 nodes", "status")
	r.must("plugin", "new", "orders", "--lang", "python", "--state", "sql")
	r.write("orders/machine.py", machine)
	r.deploy("--engine", engine)
}

func printedBlock(t *testing.T, header string) string {
	page, err := os.ReadFile("../../docs/developing/consumers.md")
	check(t, err)
	_, rest, _ := strings.Cut(string(page), "```"+header+"\n")
	block, _, found := strings.Cut(rest, "```")
	if !found {
		t.Fatalf("the page has no block %q", header)
	}
	return block
}

func (r *reporting) deploy(flags ...string) {
	r.must(append([]string{"deploy", "orders", "--group", "orders", "--key", "signer", "--timeout", patience}, flags...)...)
}

// payDuring emits 40,000 events. The operation begins after the first quarter.
func (r *reporting) payDuring(operation func()) {
	pay := func(events int) {
		ctx := eventually.Context(r.t)
		for end := r.paid + events; r.paid < end; {
			_, said, err := r.execute("propose", "orders", fmt.Sprintf(`{"pay":{"through":%d}}`, r.paid+500))
			if err == nil {
				r.paid += 500
			} else if !notify.Sleep(ctx, time.Second) {
				r.t.Errorf("no payment after %d: %s", r.paid, said)
				return
			}
		}
	}
	pay(10_000)
	var paying sync.WaitGroup
	defer paying.Wait()
	paying.Go(func() { pay(30_000) })
	operation()
}

func (r *reporting) losePower() {
	r.cutPower(r.servers...)
	for _, s := range r.servers {
		r.start(s, r.cli, "-c", "node")
	}
	for _, s := range r.servers {
		r.until("", "ready", "--for", "restart", "--addr", s.addr())
	}
}

func (r *reporting) replaceServers() {
	for _, old := range slices.Clone(r.servers) {
		r.launch(r.newServer(), r.cli, "-c", "node")
		r.gate(old)
		r.hook(old)
		r.terminate(old)
	}
}

func (r *reporting) startSink() *dev.Process {
	interpreter, err := python.Interpreter(r.t.Context())
	check(r.t, err)
	library, err := filepath.Abs("../python/src")
	check(r.t, err)
	log, err := os.OpenFile(r.dir+"/sink.out", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(r.t, err)
	defer log.Close()
	env := slices.Concat(r.db.env(), r.clientEnv(), []string{"PYTHONPATH=" + library})
	sink, err := r.tree.Start(dev.Spec{Name: "sink", Path: interpreter, Args: []string{"-B", "sink.py"}, Dir: r.dir, Env: env, Log: log})
	check(r.t, err)
	return sink
}

func (r *reporting) stored() int {
	n, err := strconv.Atoi(r.db.query("select count(*) from events"))
	check(r.t, err)
	return n
}

func (r *reporting) awaitStored(events int, sinks ...*dev.Process) {
	eventually.True(r.t, fmt.Sprintf("PostgreSQL has %d events", events), func() bool {
		for _, sink := range sinks {
			select {
			case <-sink.Done():
				r.t.Fatalf("the sink has ended:\n%s", r.read("sink.out"))
			default:
			}
		}
		return r.stored() >= events
	})
}

// postgres is a server that listens only on a socket in its private directory.
type postgres struct {
	t        *testing.T
	bin, dir string
	user     *syscall.Credential
}

func startPostgres(t *testing.T) *postgres {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		t.Fatal("install Debian's postgresql, or put initdb on the PATH")
	}
	initdb, err := filepath.EvalSymlinks(found[0])
	check(t, err)
	dir, err := shorttemp.Mkdir("postgres")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	p := &postgres{t: t, bin: filepath.Dir(initdb), dir: dir}
	if os.Geteuid() == 0 { // PostgreSQL does not run as root
		const nobody = 65534
		p.user = &syscall.Credential{Uid: nobody, Gid: nobody}
		check(t, os.Chown(dir, nobody, nobody))
	}
	p.run("initdb", "-D", "data", "-U", "sink", "--auth", "trust", "--no-locale", "--no-sync", "-E", "UTF8")
	server := p.command("postgres", "-D", "data", "-k", dir, "-c", "listen_addresses=")
	check(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGINT) // fails if it has ended
		check(t, server.Wait())
	})
	poll(t, "PostgreSQL is ready", func() error { return p.command("pg_isready").Run() })
	return p
}

func (p *postgres) env() []string {
	return []string{"PGHOST=" + p.dir, "PGUSER=sink", "PGDATABASE=postgres", "PATH=" + os.Getenv("PATH")}
}

func (p *postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(p.bin, name), args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = p.dir, p.env(), &syscall.SysProcAttr{Credential: p.user, Pdeathsig: syscall.SIGINT}
	return cmd
}

func (p *postgres) run(name string, args ...string) string {
	out, err := p.command(name, args...).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (p *postgres) query(sql string) string { return p.run("psql", "-XAtc", sql) }
