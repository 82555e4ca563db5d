package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A dataCentre is a site of three agents, such as e1 to e3 in the zones east-a to east-c.
type dataCentre struct {
	name   string
	hosts  []string
	prefix string // of the agents' command lines
	agents []*started
	// fenced says that new clients reach only this site. Otherwise they turn to the other when a node is slow.
	fenced bool
}

func (s *dataCentre) addresses() (addrs []string) {
	for _, host := range s.hosts {
		addrs = append(addrs, host+":7960")
	}
	return addrs
}

func (s *dataCentre) start(r *reader) {
	for i, host := range s.hosts {
		s.agents = append(s.agents, r.start(fmt.Sprintf("DIARCHY_ZONE=%s-%c exec %s diarchy agent -c %s/node.hcl --name %c%d --data-dir %[4]s/%[5]c%[6]d "+
			"--gossip-bind %[7]s:7946 --peer-bind %[7]s:7950 --client-bind %[7]s:7960", s.name, 'a'+i, s.prefix, r.tmp, s.name[0], i+1, host)))
	}
}

func (s *dataCentre) kill(t *testing.T) {
	for _, a := range s.agents {
		_ = a.cmd.Process.Kill()
		a.wait(t)
	}
	s.agents = nil
}

// startSites forms a cluster in the east, which the west joins. The blocks go into the configuration of all nodes.
func startSites(r *reader, subnet string, prefixes [2]string, blocks string) (east, west *dataCentre) {
	if race.Enabled {
		r.t.Skip("the agents are other processes")
	}
	east, west = &dataCentre{name: "east", prefix: prefixes[0]}, &dataCentre{name: "west", prefix: prefixes[1]}
	for i := range 3 {
		east.hosts, west.hosts = append(east.hosts, fmt.Sprint(subnet, i+1)), append(west.hosts, fmt.Sprint(subnet, i+4))
	}
	write(r.t, r.tmp+"/node.hcl", fmt.Sprintf("gossip {\n join = [\"%[1]s1:7946\", \"%[1]s4:7946\"]\n bootstrap_expect = 3\n}\n", subnet)+blocks)
	for _, s := range []*dataCentre{east, west} {
		s.start(r)
		for _, addr := range s.addresses() {
			r.await("diarchy ready --addr " + addr)
		}
	}
	r.env = append(r.env, "DIARCHY_ADDR="+strings.Join(east.addresses(), ","))
	return east, west
}

// await repeats a command until it succeeds.
func (r *reader) await(command string) {
	r.t.Helper()
	eventually.NoError(r.t, command, func() error {
		out, err := r.execute(command)
		if err != nil {
			time.Sleep(time.Second) // each try is a process
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// TestSitesPage_long follows the pages on standby sites, on six nodes. It adds what they say in words: waiting, and the loss.
func TestSitesPage_long(t *testing.T) {
	t.Parallel()
	r := newReader(t, "go")
	east, west := startSites(r, ownNetwork(), [2]string{}, "")
	r.run("diarchy group create orders && diarchy kv put greeting hello --group orders", "")
	r.run("diarchy consumer create orders mail --topic paid", "")
	local := strings.NewReplacer(
		"w1.internal", west.hosts[0], "/var/lib/diarchy", "e1",
		"$ diarchy status\n", "$ for i in $(seq 180); do diarchy status >/dev/null && break; sleep 1; done; diarchy status\n",
	)
	takeOver, rest, _ := strings.Cut(local.Replace(manualPage(t, "operating/failover")), "\n## The old site returns")
	r.follow(local.Replace(manualPage(t, "operating/standby")))
	east.kill(t)
	r.follow(takeOver)
	r.run("diarchy standby take-over --i-accept-loss", "warning: consumer mail of group orders has stopped…")
	r.run("diarchy consumer resume orders mail", "")
	west.kill(t) // so the east returns before its link does
	east.start(r)
	r.await("diarchy kv put greeting lost --group orders --addr " + east.addresses()[0])
	west.start(r)
	r.await("diarchy status | grep 'are out since a failover'")
	r.follow(rest)
	r.run("diarchy consumer delete orders-lost mail", "")
	for line := range strings.Lines(manualPage(t, "operating/disaster-recovery")) {
		if command, ok := strings.CutPrefix(line, "    diarchy "); ok {
			r.run("diarchy "+strings.NewReplacer("east", "east-a", "west", "west-a").Replace(command), "")
		}
	}
	r.await("diarchy status") // the page's last group gets its learners
	r.run("diarchy status", "leaders should be in east-a, else in west-a")
	r.run("diarchy kv get greeting --group orders", "hello")
}

func (s *dataCentre) client(t *testing.T) *client.Client {
	c := client.Config{Addresses: s.addresses()}
	if s.fenced {
		c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if !slices.Contains(s.addresses(), addr) {
				return nil, fmt.Errorf("%s is not in the %s", addr, s.name)
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}
	cl, err := client.New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// A tally writes rising numbers to a group.
type tally struct {
	group string
	pause time.Duration // between two writes

	mu    sync.Mutex
	acked []time.Time // of each write
}

func (c *tally) count() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.acked))
}

func (c *tally) add(ctx context.Context, cl *client.Client) (err error) {
	if c.group == "stock" {
		_, err = cl.Group(c.group).Propose(ctx, []byte(`{"add":{"item":"tea","count":1}}`))
	} else {
		_, err = cl.Group(c.group).KV().Put(ctx, "n", fmt.Append(nil, c.count()+1), 0)
	}
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.acked = append(c.acked, time.Now())
	}
	return err
}

func (c *tally) read(t *testing.T, cl *client.Client) int64 {
	ctx, cancel := context.WithTimeout(t.Context(), eventually.Patience)
	defer cancel()
	var stock struct{ Count int64 }
	var err error
	if c.group == "stock" {
		answer, failure := cl.Group(c.group).Query(ctx, []byte(`{"stock":{"item":"tea"}}`), client.ReadOptions{})
		err = cmp.Or(failure, json.Unmarshal(answer.Value, &stock))
	} else {
		item, _, _, failure := cl.Group(c.group).KV().Get(ctx, "n", client.ReadOptions{})
		err = cmp.Or(failure, json.Unmarshal(item.Value, &stock.Count))
	}
	if err != nil {
		t.Fatalf("read %s: %v", c.group, err)
	}
	return stock.Count
}

// keepWriting writes through a site until the result is called. No request may fail.
func keepWriting(t *testing.T, through *dataCentre, counters []*tally) (stop func()) {
	cl := through.client(t)
	var stopped atomic.Bool
	var writers sync.WaitGroup
	took := make([][]time.Duration, len(counters))
	for i, c := range counters {
		writers.Go(func() {
			time.Sleep(rand.N(c.pause)) // so that the groups are not in step
			for first := true; first || !stopped.Load(); first = false {
				ctx, cancel := context.WithTimeout(t.Context(), eventually.Patience)
				began := time.Now()
				if err := c.add(ctx, cl); err != nil {
					t.Errorf("a write to %s through the %s: %v", c.group, through.name, err)
					stopped.Store(true)
				}
				cancel()
				took[i] = append(took[i], time.Since(began))
				time.Sleep(c.pause)
			}
		})
	}
	stop = sync.OnceFunc(func() {
		stopped.Store(true)
		writers.Wait()
		_ = cl.Close()
		all := slices.Concat(took...)
		t.Logf("%d writes through the %s, the slowest in %v", len(all), through.name, slices.Max(all).Round(time.Millisecond))
	})
	t.Cleanup(stop)
	return stop
}

// siteGroups is read before TestMain clears the environment.
var siteGroups, _ = strconv.Atoi(os.Getenv("DIARCHY_SITE_GROUPS"))

// TestSitesUnderLoad_long goes through a switch, a cut, a take-over and a return, with a group on each engine and a deployed
// machine on SQLite. DIARCHY_SITE_GROUPS adds so many groups, which each get a write every five seconds. The log has the figures.
func TestSitesUnderLoad_long(t *testing.T) {
	r := newReader(t, "go")
	subnet, prefixes, cut := twoNamespaces(r)
	r.run(`ssh-keygen -q -t ed25519 -N '' -f key && echo "stock $(cat key.pub)" > signers && diarchy plugin new stock --lang go --state sql`, "")
	r.run("mkdir backups", "")
	east, west := startSites(r, subnet, prefixes, `
insecure = true
deploy { signers_file = "signers" }
backup {
  schedule   = "0 3 * * *"
  to         = "backups"
  continuous = true
}`)
	timed := func(what string, do func()) {
		began := time.Now()
		do()
		t.Logf("%s: %v", what, time.Since(began).Round(100*time.Millisecond))
	}
	r.run("diarchy standby set west-a,west-b,west-c && diarchy deploy stock --group stock --engine vsr --key key", "")
	const busy = 20 * time.Millisecond
	counters := []*tally{{group: "stock", pause: busy}, {group: "raft", pause: busy}, {group: "vsr", pause: busy}}
	for i := range siteGroups {
		counters = append(counters, &tally{group: fmt.Sprint("small-", i), pause: 5 * time.Second})
	}
	cl := east.client(t)
	for i, c := range counters[1:] {
		_, err := cl.CreateGroup(t.Context(), &pb.GroupSpec{Name: c.group, Engine: []string{"raft", "vsr"}[i%2]})
		r.check(err)
	}
	expectAll := func(when string, through *dataCentre) {
		cl := through.client(t)
		for _, c := range counters {
			if got := c.read(t, cl); got != c.count() {
				t.Fatalf("%s, %s has %d of %d", when, c.group, got, c.count())
			}
		}
	}
	stop := keepWriting(t, east, counters)
	timed("the standby is complete", func() { r.run("diarchy rebalance --timeout 3m", ""); r.await("diarchy status") })
	stop()
	stop = keepWriting(t, east, counters)
	timed("the switch", func() { r.run("diarchy standby switch --timeout 3m", "") })
	stop()
	expectAll("after the switch", east)
	r.await("diarchy status -o json > health")
	var h service.ClusterHealth
	r.check(json.Unmarshal([]byte(readAll(t, r.dir+"/health")), &h))
	if h.Standby.Moving+h.Standby.Incomplete > 0 || h.Standby.Zones[0] != "east-a" {
		t.Fatalf("the standby is %+v", h.Standby)
	}

	// The west is cut off under load, and goes on acknowledging. Two operators let the east take over.
	var before []int64
	for _, c := range counters {
		before = append(before, c.count())
	}
	west.fenced = true // the east would refuse their sessions, which its recovery ends
	stop = keepWriting(t, west, counters)
	eventually.True(t, "the load runs", func() bool { return counters[0].count() > before[0]+200 })
	size, err := r.execute("du -sm e1")
	r.check(err)
	t.Logf("the megabytes on a node of the standby: %s", size)
	cut.Store(true)
	cutAt := time.Now()
	var survived []int64
	timed("from the command until every group has answered a linearizable read", func() {
		r.run(fmt.Sprintf("diarchy standby take-over --i-accept-loss --addr %s > other & diarchy standby take-over --i-accept-loss && wait $!",
			east.addresses()[2]), "taken over: west-a,west-b,west-c is out")
		cl := east.client(t) // it could reach the west, but does not learn of it
		for _, c := range counters {
			survived = append(survived, c.read(t, cl))
		}
	})
	stop()
	var lacks time.Duration
	for i, c := range counters {
		if survived[i] < before[i] || survived[i] >= c.count() {
			t.Fatalf("%s has %d; it had %d long before the cut, and the west has %d", c.group, survived[i], before[i], c.count())
		}
		lacks, c.acked = max(lacks, cutAt.Sub(c.acked[survived[i]])), c.acked[:survived[i]]
	}
	t.Logf("the oldest write that is lost was acknowledged %v before the cut", lacks.Round(time.Millisecond))

	// The west restarts before its link is back, and is the last to write to the backup.
	keepWriting(t, east, counters)()
	west.kill(t)
	west.start(r)
	there := " --addr " + strings.Join(west.addresses(), ",")
	r.await(west.prefix + " diarchy kv put n 0 --group raft" + there)
	r.run(west.prefix+" diarchy group create meanwhile"+there, "")
	r.run(west.prefix+" diarchy kv put only there --group meanwhile"+there, "")
	r.await(west.prefix + ` diarchy propose stock '{"add":{"item":"lost","count":7}}'` + there)
	r.await(fmt.Sprintf("diarchy group destroy copy --confirm copy; diarchy backup restore backups --group raft --until latest --as copy && "+
		"test $(diarchy kv get n --group copy) = %d", counters[1].count()))
	stop = keepWriting(t, east, counters)
	cut.Store(false)
	r.await("diarchy standby set west-a,west-b,west-c")
	timed("the return", func() { r.run("diarchy rebalance --timeout 3m", ""); r.await("diarchy status") })
	stop()
	expectAll("after the return", west)
	r.run("! diarchy group status meanwhile", "")

	// A majority of the west has each of the writes that only it has acknowledged.
	const kept = `for n in w1 w2 w3; do diarchy group export %s - --data-dir $n > $n.export || exit; ` +
		`diarchy plugin replay $n.export %s || exit; done`
	r.run(fmt.Sprintf(kept, "meanwhile", "builtin:kv"), "…there…")
	r.run(fmt.Sprintf(kept, "stock", `stock --query '{"stock":{"item":"lost"}}'`), `…"count":7…`)
}
