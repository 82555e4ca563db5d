package suite

import (
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/testkit/endurance"
)

var (
	endure     = flag.Bool("endurance", false, "run TestEndurance, which the following flags configure")
	seed       = flag.Uint64("seed", rand.Uint64N(1e6), "decides the order of the events, and their victims")
	length     = flag.Duration("length", time.Hour, "begin no event after this time, but finish the first round")
	eventNames = flag.String("events", "", "a round has these events, separated by commas, in this order (default: all, shuffled)")
	rate       = flag.Int("rate", 12, "the steady load, in writes a second")
	keep       = flag.Bool("keep", false, "keep the files of fleets even if the test passes")
)

// One cluster lives through an ordinary year: see docs/internals/endurance.md. Each event is a subtest, so the year goes on
// after one has failed. Time is the subject here, so unlike other tests this one sleeps.
func TestEndurance(t *testing.T) {
	if !*endure {
		t.Skip("'make endurance' runs it")
	}
	if flag.NArg() > 0 {
		t.Fatalf("%q is not a flag: separate events with commas", flag.Arg(0))
	}
	if *rate < 1 {
		t.Fatal("-rate must be at least 1")
	}
	order := rand.New(rand.NewPCG(*seed, 0))
	round := drawRound(t, order)
	t.Log("building this release and the previous one")
	built := buildPrograms(t)
	t.Run("year", func(t *testing.T) {
		y := newYear(t, built)
		y.live("upgrade", event{endurance.Planned, (*year).upgrade})
		y.openSmallGroups()
		y.openShop()
		for _, name := range round {
			y.live(name, events[name])
		}
		for y.now() < *length {
			for _, name := range drawRound(t, order) {
				if y.now() < *length {
					y.live(name, events[name])
				}
			}
		}
		y.traffic.pause()
		y.shop.buyers.pause()
		y.step("growth", func() { y.violated(y.history().Growth()...) })
		y.step("audit", y.auditAll)
		y.step("final-restore", y.finalRestore)
		y.write("errors.log", y.history().Errors())
		y.log.Printf("seed %d\n\n%s", *seed, y.history().Report())
	})
}

func drawRound(t *testing.T, order *rand.Rand) []string {
	all := slices.Sorted(maps.Keys(events))
	if *eventNames == "" {
		return shuffled(order, all)
	}
	round := strings.Split(*eventNames, ",")
	for _, name := range round {
		if !slices.Contains(all, name) {
			t.Fatalf("-events: %q is not one of %s", name, strings.Join(all, ", "))
		}
	}
	return round
}

func shuffled[T any](r *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// The groups under load. Each pair has one on each engine.
var (
	ledgers = []string{"ledger-a", "ledger-b"}
	stores  = []string{"kv", "kv-b"}
	loaded  = slices.Concat(ledgers, stores)
	// loadedAndShop is for events after the upgrade.
	loadedAndShop = append(slices.Clone(loaded), "shop")
)

// A year is a cluster with its operator and its users.
type year struct {
	*fleet
	*chronicle
	programs executables
	rand     *rand.Rand
	traffic  *traffic
	shop     *shop // nil until the upgrade is over

	serial     int      // the last number given to a version, a tenant or a token
	version    int      // of the ledger that runs
	migrations []string // those that the ledger has gained
	tenant     string   // a ledger that is idle between events
	// The directories of the CA in use and of the next one. A client reads its CAs only once, so two take turns.
	ca, nextCA string
}

const yearConfig = `
backup {
  schedule   = "@every 2m"
  to         = "%[1]s/backups"
  keep       = 3
  continuous = true
}
deploy {
  signers_file = "%[1]s/signers"
  python       = %[2]q
}
`

// newYear starts a cluster of the previous release, and its load.
func newYear(t *testing.T, p executables) *year {
	y := &year{fleet: newFleet(t, p.current, "raft", "--host", "localhost"), programs: p, rand: rand.New(rand.NewPCG(*seed, 1)), ca: "ca-a", nextCA: "ca-b"}
	var disk unix.Statfs_t
	if check(t, unix.Statfs(y.dir, &disk)); disk.Type == unix.TMPFS_MAGIC {
		t.Fatalf("%s is in memory: set TMPDIR to a directory on a disk", y.dir)
	}
	file, err := os.Create(y.dir + "/endurance.log")
	check(t, err)
	t.Cleanup(func() { file.Close() })
	y.chronicle = &chronicle{began: time.Now(), out: io.MultiWriter(file, os.Stdout)}
	y.log = log.New(y.chronicle, "", 0)
	y.log.Printf("seed %d, files in %s", *seed, y.dir)

	y.cli = p.released
	y.shell(`mkdir backups ca-a ca-b; cp node/ca.pem node/ca-key.pem ca-a`)
	y.shell(`ssh-keygen -q -t ed25519 -N '' -f signer; echo "ledger,shop $(cat signer.pub)" > signers`)
	y.must("tls", "ca", "create", "--dir", y.nextCA)
	y.shell(`cat ca-b/ca.pem >> client/ca.pem`)
	y.write("node/groups.hcl", y.read("node/groups.hcl")+fmt.Sprintf(yearConfig, y.dir, p.python))
	y.bootstrap(y.ownCertificate)

	y.must("group", "create", "kv-b", "--engine", "vsr", "--machine", "builtin:kv")
	y.must("plugin", "new", "ledger", "--lang", "python", "--state", "sql")
	y.version = y.editLedger()
	y.must("deploy", "ledger", "--key", "signer", "--group", "ledger-a", "--engine", "raft")
	y.must("deploy", "ledger", "--key", "signer", "--group", "ledger-b", "--engine", "vsr")
	y.tenant = y.newName("ledger")
	y.must("group", "create", y.tenant, "--from", "ledger-a")
	y.must("access", "add", "shop", "--admin", "ledger-*", "--write", "kv*", "--save", "shop.token")
	y.until("All is well", "status")

	y.cli, y.takesFaults = p.current, true
	y.startTraffic()
	y.watchStatus()
	return y
}

// live goes through one event, waits for the cluster to recover, and judges what the users saw.
func (y *year) live(name string, e event) {
	episode := endurance.Episode{Event: name, Class: e.class}
	if past := y.history().Episodes; len(past) > 0 {
		episode.Begin = past[len(past)-1].End
	}
	y.step(name, func() {
		y.log.Printf("== %s", name)
		if !y.step("event", func() { e.happen(y) }) {
			y.violated("the event " + name + " has failed")
		}
		y.reviveServers()
		if y.shop != nil {
			y.reviveShop()
		}
		episode.EventEnd = y.now()
		y.awaitRecovery(episode)
		y.traffic.runJobs(y.groups())
		y.checkBackup()
		episode.Usage, episode.End = y.measure(), y.now()
		y.record(func(h *endurance.History) { h.Episodes = append(h.Episodes, episode) })
		y.violated(y.history().Judge(episode)...)
	})
}

// finalRestore is judged like an event, but has no load, and so no row in the report.
func (y *year) finalRestore() {
	y.log.Print("== final restore")
	y.restoreCluster()
	y.shop.buyers.awaitOrders()
	aftermath := endurance.Episode{Span: y.since(y.now()), EventEnd: y.now()}
	y.auditAll()
	y.awaitRecovery(aftermath)
	aftermath.End = y.now()
	y.violated(y.history().Judge(aftermath)...)
}

// step runs a subtest, so that a fatal error ends only that.
func (y *year) step(name string, do func()) (ok bool) {
	parent := y.t
	defer func() { y.t = parent }()
	return parent.Run(name, func(t *testing.T) { y.t = t; do() })
}

func (y *year) violated(violations ...string) {
	for _, v := range violations {
		y.log.Print("VIOLATION: ", v)
		y.t.Fail()
	}
}

// smallGroups is far above the number of active groups from which a node shares their syncs.
const smallGroups = 30

// openSmallGroups creates stores on both engines, which each get a write a second from then on.
func (y *year) openSmallGroups() {
	y.log.Print("== open the small groups")
	var names []string
	for i := range smallGroups {
		names = append(names, y.newName("kv-small"))
		y.must("group", "create", names[i], "--engine", []string{"raft", "vsr"}[i%2], "--machine", "builtin:kv")
	}
	y.traffic.pause()
	y.traffic.small = names
	y.traffic.resume()
}

func (y *year) groups() []string { return slices.Concat(loaded, y.traffic.small, []string{y.tenant}) }

func (y *year) anyOf(groups []string) string { return groups[y.rand.IntN(len(groups))] }

func (y *year) newName(prefix string) string {
	y.serial++
	return fmt.Sprint(prefix, "-", y.serial)
}
