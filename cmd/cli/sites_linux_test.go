package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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

// TestSitesPage_long follows docs/sites.md on six nodes. It adds what the page says in words: waiting, and the loss.
func TestSitesPage_long(t *testing.T) {
	t.Parallel()
	r := newReader(t, "go")
	east, west := startSites(r, ownNetwork(), [2]string{}, "")
	r.run("diarchy group create orders && diarchy kv put greeting hello --group orders", "")
	page := strings.NewReplacer(
		"w1.internal", west.hosts[0],
		"$ diarchy status\n", "$ for i in $(seq 180); do diarchy status >/dev/null && break; sleep 1; done; diarchy status\n",
	).Replace(manual(t, "sites"))
	before, rest, _ := strings.Cut(page, "\n## A take-over")
	takeOver, rest, _ := strings.Cut(rest, "\n## The old site returns")
	r.follow(before)
	east.kill(t)
	r.follow(takeOver)
	east.start(r)
	r.follow(rest)
	for line := range strings.Lines(rest) {
		if command, ok := strings.CutPrefix(line, "    diarchy "); ok {
			r.run("diarchy "+strings.NewReplacer("east", "east-a", "west", "west-a").Replace(command), "")
		}
	}
	r.run("diarchy status", "leaders should be in east-a, else in west-a")
	r.run("diarchy kv get greeting --group orders", "hello")
	r.run("for kept in e1/groups/*.incarnation-0; do diarchy journal inspect $kept || exit; done", "")
}

// twoNamespaces puts each site into a network namespace. Both hang on one bridge, by which the test reaches them even while
// they do not reach each other.
func twoNamespaces(r *reader) (subnet string, prefixes [2]string, setCut func(bool)) {
	if _, err := exec.LookPath("bridge"); err != nil || os.Geteuid() != 0 {
		r.t.Skip("needs root and iproute2")
	}
	id := fmt.Sprint("dst", os.Getpid()%100000)
	subnet = fmt.Sprintf("198.19.%d.", os.Getpid()%256) // reserved for network tests
	r.t.Cleanup(func() {
		_ = exec.Command("sh", "-c", fmt.Sprintf("ip netns del %[1]se; ip netns del %[1]sw; ip link del %[1]s", id)).Run()
	})
	script := fmt.Sprintf("ip link add %[1]s type bridge; ip addr add %[2]s254/24 dev %[1]s; ip link set %[1]s up\n", id, subnet)
	for i, ns := range []string{id + "e", id + "w"} {
		prefixes[i] = "ip netns exec " + ns
		script += fmt.Sprintf("ip netns add %[1]s; ip link add %[1]s type veth peer name eth0 netns %[1]s; ip link set %[1]s master %[2]s up\n"+
			"ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up\n", ns, id)
		for n := range 3 {
			script += fmt.Sprintf("ip -n %s addr add %s%d/24 dev eth0\n", ns, subnet, 3*i+n+1)
		}
	}
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		r.t.Skipf("no network namespaces here: %v: %s", err, out)
	}
	return subnet, prefixes, func(cut bool) {
		r.run(fmt.Sprintf("for s in e w; do bridge link set dev %s$s isolated %s; done", id, map[bool]string{true: "on", false: "off"}[cut]), "")
	}
}

// A tally writes rising numbers to a group.
type tally struct {
	group string
	acked atomic.Int64
}

func (c *tally) add(ctx context.Context, cl *client.Client) (err error) {
	if c.group == "stock" {
		_, err = cl.Group(c.group).Propose(ctx, []byte(`{"add":{"item":"tea","count":1}}`))
	} else {
		_, err = cl.Group(c.group).KV().Put(ctx, "n", fmt.Append(nil, c.acked.Load()+1), 0)
	}
	if err == nil {
		c.acked.Add(1)
	}
	return err
}

func (c *tally) read(r *reader) int64 {
	command := "diarchy kv get n --group " + c.group
	if c.group == "stock" {
		command = `diarchy query stock '{"stock":{"item":"tea"}}' | grep -o '[0-9]\+' | head -1`
	}
	out, err := r.execute(command)
	n, bad := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
	if err != nil || bad != nil {
		r.t.Fatalf("%s: %v: %s", command, err, out)
	}
	return n
}

// keepWriting writes through a site until the result is called. No request may fail.
func keepWriting(t *testing.T, through *dataCentre, counters []*tally) (stop func()) {
	cl, err := client.New(client.Config{Addresses: through.addresses()})
	if err != nil {
		t.Fatal(err)
	}
	var stopped atomic.Bool
	var writers sync.WaitGroup
	for _, c := range counters {
		writers.Go(func() {
			for first := true; first || !stopped.Load(); first = false {
				ctx, cancel := context.WithTimeout(t.Context(), eventually.Patience)
				if err := c.add(ctx, cl); err != nil {
					t.Errorf("a write to %s through the %s: %v", c.group, through.name, err)
					stopped.Store(true)
				}
				cancel()
				time.Sleep(20 * time.Millisecond) // the rate of the load
			}
		})
	}
	stop = sync.OnceFunc(func() { stopped.Store(true); writers.Wait(); _ = cl.Close() })
	t.Cleanup(stop)
	return stop
}

// siteGroups is read before TestMain clears the environment.
var siteGroups, _ = strconv.Atoi(os.Getenv("DIARCHY_SITE_GROUPS"))

// TestSitesUnderLoad_long goes through a switch, a cut, a take-over and a return, with a group on each engine and a deployed
// machine on SQLite. DIARCHY_SITE_GROUPS adds so many idle groups. The log has the times.
func TestSitesUnderLoad_long(t *testing.T) {
	r := newReader(t, "go")
	subnet, prefixes, setCut := twoNamespaces(r)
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
	counters := []*tally{{group: "stock"}, {group: "raft"}, {group: "vsr"}}
	cl, err := client.New(client.Config{Addresses: east.addresses()})
	r.check(err)
	defer cl.Close()
	for i := range 2 + siteGroups {
		spec := &pb.GroupSpec{Name: fmt.Sprint("idle-", i), Engine: counters[1+i%2].group}
		if i < 2 {
			spec.Name = spec.Engine
		}
		_, err := cl.CreateGroup(t.Context(), spec)
		r.check(err)
	}
	stop := keepWriting(t, east, counters)
	timed("the standby is complete", func() { r.run("diarchy rebalance --timeout 3m", ""); r.await("diarchy status") })
	timed("the switch", func() { r.run("diarchy standby switch --timeout 3m", "switched: the standby is east-a,east-b,east-c") })
	stop()
	var before []int64
	for _, c := range counters {
		if before = append(before, c.read(r)); c.read(r) != c.acked.Load() {
			t.Fatalf("after the switch, %s has %d of %d", c.group, c.read(r), c.acked.Load())
		}
	}
	r.await("diarchy status -o json > health")
	var h service.ClusterHealth
	if r.check(json.Unmarshal([]byte(readAll(t, r.dir+"/health")), &h)); h.Standby.Moving+h.Standby.Incomplete > 0 {
		t.Fatalf("the standby is %+v", h.Standby)
	}

	// The west is cut off under load, and goes on acknowledging. Two operators let the east take over.
	stop = keepWriting(t, west, counters)
	eventually.True(t, "the load runs", func() bool { return counters[0].acked.Load() > before[0]+20 })
	setCut(true)
	var atCut []int64
	for _, c := range counters {
		atCut = append(atCut, c.acked.Load())
	}
	timed("the take-over", func() {
		r.run(fmt.Sprintf("diarchy standby take-over --i-accept-loss --addr %s > other & diarchy standby take-over --i-accept-loss && wait $!",
			east.addresses()[2]), "taken over: west-a,west-b,west-c is out")
	})
	stop()
	clientsToWest := func(verb string) { r.run(fmt.Sprintf("%s ip route %s blackhole %s254", west.prefix, verb, subnet), "") }
	clientsToWest("add") // as the page says: they would discover it, and read or write there
	for i, c := range counters {
		now := c.read(r)
		if t.Logf("%s lacks %d of the writes before the cut", c.group, atCut[i]-now); now < before[i] || now >= c.acked.Load() {
			t.Fatalf("%s has %d; it had %d long before the cut, and the west has %d", c.group, now, before[i], c.acked.Load())
		}
		c.acked.Store(now)
	}

	// The west restarts before its link is back, and is the last to write to the backup.
	keepWriting(t, east, counters)()
	west.kill(t)
	west.start(r)
	there := " --addr " + strings.Join(west.addresses(), ",")
	r.await(west.prefix + " diarchy kv put n 0 --group raft" + there)
	r.run(west.prefix+" diarchy group create meanwhile"+there, "")
	r.await(fmt.Sprintf("diarchy group destroy copy --confirm copy; diarchy backup restore backups --group raft --until latest --as copy && "+
		"test $(diarchy kv get n --group copy) = %d", counters[1].acked.Load()))
	stop = keepWriting(t, east, counters)
	setCut(false)
	r.run("diarchy standby set west-a,west-b,west-c", "")
	timed("the return", func() { r.await("diarchy rebalance --timeout 3m && diarchy status") })
	stop()
	clientsToWest("del")
	r.env = append(r.env, "DIARCHY_ADDR="+west.addresses()[0])
	for _, c := range counters {
		if got := c.read(r); got != c.acked.Load() {
			t.Errorf("after the return, %s has %d of %d", c.group, got, c.acked.Load())
		}
	}
	r.run("! diarchy group status meanwhile", "")
	if kept, _ := filepath.Glob(r.tmp + "/w1/groups/*.incarnation-0"); len(kept) < len(counters)+1 {
		t.Errorf("the west has kept only %q", kept)
	}
}
