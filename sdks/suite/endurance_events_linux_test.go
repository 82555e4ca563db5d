package suite

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/endurance"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
	"github.com/diarchy/diarchy/internal/testkit/residue"
	"github.com/diarchy/diarchy/storage"
)

// An event is something that every cluster meets within a year. It uses only the commands of the page that its comment names.
type event struct {
	class  endurance.Class
	happen func(*year)
}

var events = map[string]event{
	"spike":       {endurance.Overload, (*year).spike},
	"bulk-load":   {endurance.Planned, (*year).bulkLoad},
	"quiet-night": {endurance.Planned, (*year).quietNight},

	"deploy":        {endurance.Planned, (*year).deploy},
	"migration":     {endurance.Planned, (*year).migration},
	"failed-deploy": {endurance.Planned, (*year).failedDeploy},
	"rollback":      {endurance.Planned, (*year).rollback},

	"rolling-restart": {endurance.Planned, (*year).rollingRestart},
	"crash":           {endurance.Fault, (*year).crash},
	"power-loss":      {endurance.Fault, (*year).powerLoss},
	"new-servers":     {endurance.Planned, (*year).newServers},
	"grow-and-shrink": {endurance.Planned, (*year).growAndShrink},

	"certificates":  {endurance.Planned, (*year).certificates},
	"tokens":        {endurance.Planned, (*year).tokens},
	"restore":       {endurance.Planned, (*year).restore},
	"tenants":       {endurance.Planned, (*year).tenants},
	"engine-switch": {endurance.Planned, (*year).engineSwitch},
	"purge":         {endurance.Planned, (*year).purge},

	"killed-workers":  {endurance.Planned, (*year).killedWorkers},
	"consumer-away":   {endurance.Fault, (*year).consumerAway},
	"proxy-reload":    {endurance.Planned, (*year).proxyReload},
	"throttled-disks": {endurance.Planned, (*year).throttledDisks},
}

const (
	replaceAfter = 30 * time.Second
	// downtime is longer than a request's timeout, and shorter than replaceAfter.
	downtime = 15 * time.Second
	// uploadWithin is two intervals of the continuous backup.
	uploadWithin = 16 * time.Second
)

// docs/operating/upgrading.md, and "Before you upgrade" in the changelog.
func (y *year) upgrade() {
	y.must("backup", "save", "before-upgrade.backup")
	y.rollingRestart()
	y.until(fmt.Sprint("feature level ", level.Max), "status")
	y.must("plugin", "renew", "ledger")
	check(y.t, y.deployLedger())
}

// Each ledger gets three times what it can execute.
func (y *year) spike() {
	const cost, duration = 40 * time.Millisecond, 25 * time.Second
	y.traffic.inSpike.Store(true)
	defer y.traffic.inSpike.Store(false)
	var requests sync.WaitGroup
	start, users := time.Now(), y.traffic.services
	for i := range int(3 * duration / cost) {
		time.Sleep(time.Until(start.Add(time.Duration(i) * cost / 3)))
		for _, group := range ledgers {
			requests.Go(func() { y.traffic.write(users[i%len(users)], group, cost) })
		}
	}
	requests.Wait()
}

// docs/developing/clients.md: each client keeps many commands in flight.
func (y *year) bulkLoad() {
	const inFlight, rounds = 64, 10
	for _, group := range loaded {
		var workers sync.WaitGroup
		for _, u := range slices.Repeat(y.traffic.services, inFlight) {
			workers.Go(func() {
				for range rounds {
					y.traffic.write(u, group, 0)
				}
			})
		}
		workers.Wait()
	}
}

// The night is long enough for groups and connections to become idle. The audit needs the quiet.
func (y *year) quietNight() {
	y.traffic.pause()
	defer y.traffic.resume()
	y.shop.buyers.pause()
	defer y.shop.buyers.resume()
	y.auditAll()
	time.Sleep(70 * time.Second)
}

// docs/developing/upgrades.md.
func (y *year) deploy() {
	check(y.t, y.deployLedger())
	y.upgradeShop()
}

func (y *year) migration() {
	column := fmt.Sprint("day_", len(y.migrations))
	check(y.t, y.deployLedger(fmt.Sprintf("alter table entries add column %[1]s text; update entries set %[1]s = date(booked)", column)))
	for _, group := range ledgers {
		y.must("group", "select", group, "select count("+column+") from entries")
	}
}

// The migration works on a developer's empty database, but not on production's rows.
func (y *year) failedDeploy() {
	err := y.deployLedger("create unique index one_a_second on entries (booked)")
	if err == nil || !strings.Contains(err.Error(), "UNIQUE") {
		y.violated(fmt.Sprint("the deploy must fail, and name the constraint; got ", err))
	}
}

var backAdvice = regexp.MustCompile(`use --back (\S+)`)

// docs/developing/rollback.md. A deploy turns out to be bad, and so does its hotfix.
func (y *year) rollback() {
	good := y.version
	y.deploy()
	y.failedDeploy()
	for _, group := range y.allLedgers() {
		if _, err := y.diarchy("deploy", "--back", "--group", group); err != nil { // where the hotfix has failed
			advice := backAdvice.FindStringSubmatch(err.Error())
			if advice == nil {
				y.t.Fatal(err)
			}
			y.must("deploy", "--back", advice[1], "--group", group)
		}
	}
	y.version = good
	y.checkVersion()
}

// docs/operating/restarting.md.
func (y *year) rollingRestart() {
	for _, s := range shuffled(y.rand, y.servers) {
		y.awaitCanStop(s)
		y.shutDown(s)
		y.start(s, y.cli)
		y.must("ready", "--for", "restart", "--wait", "--timeout", patience, "--addr", s.addr())
	}
}

func (y *year) crash() {
	leader := y.group(y.anyOf(loadedAndShop)).Leader
	y.reboot(y.server(leader))
}

func (y *year) powerLoss() { y.reboot(y.servers...) }

// docs/operating/autoscaling.md. One server has no termination hook, and is left to replace_after.
func (y *year) newServers() {
	withoutHook := y.rand.IntN(len(y.servers))
	for i, old := range slices.Clone(y.servers) {
		y.addServer()
		if y.gate(old); i != withoutHook {
			y.hook(old)
		}
		y.terminate(old)
	}
}

// docs/operating/add-nodes.md, members.md and decommission.md. One group has five voters meanwhile.
func (y *year) growAndShrink() {
	group := y.anyOf(loadedAndShop)
	for range 2 {
		s := y.addServer()
		y.must("group", "add-learner", group, s.name, "--timeout", patience)
		y.must("group", "promote", group, s.name, "--timeout", patience)
	}
	y.must("group", "untie", group)
	time.Sleep(10 * time.Second) // a younger node gets no planned moves
	y.must("rebalance", "--timeout", patience)
	for _, s := range shuffled(y.rand, y.servers)[:2] {
		y.must("node", "drain", s.name, "--shrink", "--i-accept-loss", "--timeout", patience)
		y.awaitExit(s)
		y.terminate(s)
	}
}

// "Replace the CA" in docs/operating/rotate-secrets.md.
func (y *year) certificates() {
	y.ca, y.nextCA = y.nextCA, y.ca
	ca := y.read(y.ca + "/ca.pem")
	y.write("node/ca.pem", y.read("node/ca.pem")+ca)
	y.until("Every node trusts "+fingerprint(ca), "tls", "status")
	y.write("node/ca-key.pem", y.read(y.ca+"/ca-key.pem"))
	for _, s := range y.servers {
		if slices.Contains(s.config, "--tls-cert-file") { // the others issue their own
			y.must("tls", "cert", "create", s.name, "--ip", s.ip, "--dns", "localhost", "--dir", y.ca)
			y.shell(fmt.Sprintf("mv %[1]s/%[2]s.pem %[1]s/%[2]s-key.pem node", y.ca, s.name))
		}
	}
	y.awaitCertificates(ca)
	y.write("node/ca.pem", ca)
}

// The rest of docs/operating/rotate-secrets.md.
func (y *year) tokens() {
	y.rotateApplicationToken()
	y.rotateAdminToken()
	y.rotateGossipKey()
}

// docs/operating/restore-group.md: a ledger, a store and the shop are restored to a point in time, under another name.
func (y *year) restore() {
	at := y.now()
	time.Sleep(uploadWithin)
	for _, group := range []string{y.anyOf(ledgers), y.anyOf(stores), "shop"} {
		restored := y.newName("restored")
		y.must("backup", "restore", "backups", "--group", group, "--until", y.began.Add(at).Format(time.RFC3339Nano), "--as", restored)
		if group == "shop" {
			y.auditOrders(restored, y.storedOrders(restored), at)
		} else {
			y.audit(restored, group, at)
		}
		y.must("group", "destroy", restored, "--confirm", restored)
	}
}

// docs/developing/tenants.md. Each service signs a tenant up, and the one before it leaves.
func (y *year) tenants() {
	for _, u := range y.traffic.services {
		leaving, coming := y.tenant, y.newName("ledger")
		succeeded(y.t, y.traffic.send(u, "", request{Op: "create", Group: coming, Key: y.anyOf(ledgers)}))
		y.tenant = coming
		for _, writer := range y.traffic.services {
			y.traffic.writeAndRead(writer, coming)
		}
		y.audit(leaving, leaving, y.now())
		y.must("group", "destroy", leaving, "--confirm", leaving)
	}
}

// docs/engines/switching.md. All groups switch, so that both engines stay in use.
func (y *year) engineSwitch() {
	other := map[string]string{"raft": "vsr", "vsr": "raft"}
	for _, group := range loadedAndShop {
		engine := other[y.group(group).Engine]
		y.must("group", "engine", group, engine, "--dry-run")
		y.must("group", "engine", group, engine)
		equal(y.t, "the engine of "+group, y.group(group).Engine, engine)
	}
}

// docs/operating/deleting-data.md. A password was written to a store by mistake. A ledger and the shop are purged too.
func (y *year) purge() {
	store, password := y.anyOf(slices.Concat(stores, y.traffic.small[:2])), y.newName("a password that must go")
	holders := func() (all []string) {
		for _, s := range y.servers {
			paths, err := residue.Find(storage.OS, filepath.Join(y.dir, s.name), password)
			check(y.t, err)
			all = append(all, paths...)
		}
		return all
	}
	y.must("kv", "put", "mistake", password, "--group", store)
	y.must("kv", "delete", "mistake", "--group", store)
	if len(holders()) == 0 {
		y.t.Error("no file has the password, so the event tests nothing")
	}
	for _, group := range []string{store, y.anyOf(ledgers), "shop"} {
		y.must("group", "purge", group, "--confirm", group)
	}
	if left := holders(); len(left) > 0 {
		y.violated(fmt.Sprint("the purge has left the password in ", left))
	}
}

// docs/developing/idempotency-keys.md. Workers die with orders in flight, and gunicorn replaces them. Then the consumers crash.
func (y *year) killedWorkers() {
	repeated := y.shop.buyers.rush(func() {
		for range 5 {
			y.shop.buyers.awaitOrders()
			y.log.Print("kill the API's workers")
			killAll(footprint.Family(y.shop.api.PID())[1:])
		}
		y.shop.buyers.awaitOrders()
		y.killConsumers()
		y.startConsumers()
	})
	if repeated == 0 {
		y.t.Error("no order was interrupted, so the event has tested nothing")
	}
}

// docs/developing/consumers.md. The backlog outlives the program, the engine and the servers that it began on.
func (y *year) consumerAway() {
	y.killConsumers()
	defer y.startConsumers()
	y.shop.buyers.awaitOrders()
	y.upgradeShop()
	y.engineSwitch()
	y.newServers()
	y.powerLoss()
}

// docs/operating/load-balancers.md.
func (y *year) proxyReload() {
	y.shop.buyers.rush(func() {
		for range 2 {
			y.shop.buyers.awaitOrders()
			y.reloadProxy()
		}
	})
}

// docs/operating/sizing.md. All volumes fall to the baseline of a small one, and then the shop gets busy.
func (y *year) throttledDisks() {
	defer y.limitDisks(0)
	y.limitDisks(100)
	time.Sleep(15 * time.Second)
	y.shop.buyers.rush(func() { time.Sleep(15 * time.Second) })
}

// docs/operating/restore-cluster.md. It ends the year.
func (y *year) restoreCluster() {
	lost, err := y.status()
	check(y.t, err)
	time.Sleep(uploadWithin)
	for _, s := range slices.Clone(y.servers) {
		y.retire(s) // its disk may explain a violation
	}
	y.stopShop()
	y.bootstrap(sharedDirectory)
	y.must("backup", "restore", "backups", "--cluster", lost.Cluster.String(), "--until", "latest", "--access")
	y.reloadProxy()
	y.startShop()
}
