package suite

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// This file has the operator's steps, of which the events consist.

func (y *year) shell(script string) {
	y.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Stderr = y.dir, y.t.Output()
	check(y.t, cmd.Run())
}

func sharedDirectory(*instance) []string { return []string{"-c", "node"} }

func (y *year) provision(config func(*instance) []string, once ...string) *instance {
	s := y.newServer()
	s.config = append(config(s), "--replace-after", replaceAfter.String())
	y.launch(s, y.cli, once...)
	return s
}

func (y *year) bootstrap(config func(*instance) []string) {
	for range 3 {
		y.provision(config, "--gossip-bootstrap-expect", "3")
	}
	y.must("ready", "--wait", "--timeout", patience)
}

func (y *year) addServer() *instance {
	s := y.provision(sharedDirectory)
	y.must("ready", "--wait", "--timeout", patience, "--addr", s.addr())
	y.reloadProxy()
	return s
}

func (y *year) server(name string) *instance {
	i := slices.IndexFunc(y.servers, func(s *instance) bool { return s.name == name })
	if i < 0 {
		y.t.Fatalf("no server has the name %q", name)
	}
	return y.servers[i]
}

func (y *year) awaitCanStop(s *instance) {
	poll(y.t, s.name+" can stop now", func() error {
		h, err := y.status()
		if err == nil && !slices.ContainsFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == s.name && len(n.NeededBy) == 0 }) {
			err = fmt.Errorf("the nodes are %+v", h.Nodes)
		}
		return err
	})
}

func (y *year) shutDown(s *instance) {
	y.log.Print("stop ", s.name)
	check(y.t, s.Stop(eventually.Context(y.t)))
}

func (y *year) awaitExit(s *instance) {
	eventually.True(y.t, s.name+" exits", s.hasExited)
	check(y.t, s.Err())
}

// reboot kills the servers' nodes and plugins at once. Unlike a real power loss, this keeps the page cache.
func (y *year) reboot(servers ...*instance) {
	y.cutPower(servers...)
	time.Sleep(downtime)
	for _, s := range servers {
		y.start(s, y.cli)
	}
}

// reviveServers lets the year go on after a node has died, or an event has failed halfway.
func (y *year) reviveServers() {
	for _, s := range y.servers {
		if s.hasExited() {
			y.violated(fmt.Sprintf("%s has exited: %v", s.name, s.Err()))
			y.start(s, y.cli)
		}
	}
}

// limitDisks gives each node that many syncs a second, or any number for 0.
func (y *year) limitDisks(iops int) {
	y.log.Print("set the limit of all disks to ", iops, " IOPS")
	for _, s := range y.servers {
		check(y.t, s.Inject(dev.Faults{Disk: dev.DiskFault{IOPS: iops}}))
	}
}

func (y *year) allLedgers() []string { return append(slices.Clone(ledgers), y.tenant) }

// editLedger writes the source of a new version.
func (y *year) editLedger(migrations ...string) (version int) {
	source, err := os.ReadFile("testdata/ledger/machine.py")
	check(y.t, err)
	var list strings.Builder
	for _, m := range migrations {
		fmt.Fprintf(&list, "%q, ", m)
	}
	y.serial++
	edit := strings.NewReplacer(`version = "1"`, fmt.Sprintf(`version = "%d"`, y.serial), "# later migrations", list.String())
	y.write("ledger/machine.py", edit.Replace(string(source)))
	return y.serial
}

// deployLedger deploys a new version to all ledgers. If that fails, they must keep the old one.
func (y *year) deployLedger(newMigrations ...string) error {
	migrations := slices.Concat(y.migrations, newMigrations)
	version := y.editLedger(migrations...)
	deploy := []string{"deploy", "ledger", "--key", "signer", "--group"}
	var err error
	for _, groups := range []string{y.anyOf(ledgers), "ledger-*"} { // the tenant has too few rows for a canary
		if _, err = y.diarchy(append(deploy, groups)...); err != nil {
			break
		}
		y.version, y.migrations = version, migrations
	}
	y.checkVersion()
	return err
}

func (y *year) checkVersion() {
	for _, group := range y.allLedgers() {
		a := y.traffic.send(y.traffic.services[0], "", request{Op: "query", Group: group, Value: `{"release":{}}`})
		equal(y.t, "the version of "+group, succeeded(y.t, a).Value, strconv.Itoa(y.version))
	}
}

// A client keeps its token for life, so this application is a further one, which has a rolling restart.
func (y *year) rotateApplicationToken() {
	old, fresh := y.newName("billing"), y.newName("billing")
	y.must("access", "add", old, "--write", "kv", "--save", old+".token")
	before := y.startUser("go", "billing", old+".token")
	y.traffic.writeAndRead(before, "kv")
	y.must("access", "add", fresh, "--replaces", old, "--write", "kv", "--save", fresh+".token")
	after := y.startUser("go", "billing", fresh+".token")
	y.traffic.writeAndRead(before, "kv")
	y.must("access", "remove", old)
	y.awaitToken(old+".token", false)
	y.traffic.writeAndRead(after, "kv")
	y.must("access", "remove", fresh)
}

func (y *year) rotateAdminToken() {
	old, fresh := y.read("node/token"), y.must("keygen")
	y.write("old.token", old)
	y.write("new.token", fresh)
	y.write("node/token", old+fresh)
	y.awaitToken("new.token", true)
	y.write("client/token", fresh)
	y.write("node/token", fresh)
	y.awaitToken("old.token", false)
}

// awaitToken waits until every node accepts a token, or every node rejects it.
func (y *year) awaitToken(file string, isValid bool) {
	for _, s := range y.servers {
		poll(y.t, fmt.Sprintf("%s is valid on %s: %t", file, s.name, isValid), func() error {
			out, err := y.diarchy("kv", "list", "none", "--group", "kv", "--addr", s.addr(), "--token-file", file, "-o", "json")
			if isValid && err == nil || !isValid && strings.Contains(out, "unauthenticated") {
				return nil
			}
			return fmt.Errorf("the answer is %s", out)
		})
	}
}

func (y *year) rotateGossipKey() {
	fresh := y.must("keygen")
	y.write("node/gossip.key", y.read("node/gossip.key")+fresh)
	y.until("You can remove all of them but one", "keyring")
	y.write("node/gossip.key", fresh)
	y.until("Every node has the same key", "keyring")
}
