package suite

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
)

// A shop is examples/shop in production. One HAProxy is both between the buyers and the API, and between the shop's processes
// and the nodes. These processes trust only the proxy's CA, so they cannot bypass it.
type shop struct {
	buyers               *buyers
	db                   *postgres
	apiAddr, clusterAddr string
	proxyConfig          string // lacks the nodes
	api                  *dev.Process
	consumers            []*dev.Process
}

// passesKey is what '-without keys' takes out of the API.
const passesKey = `, idempotency_key=f"buy/{buyer}/{key}"`

const shopListener = `
listen shop
  bind %s
  option http-server-close
  server api %s
`

// openShop follows "In production" in the example's README. It needs the current release.
func (y *year) openShop() {
	y.log.Print("== open the shop")
	copyShop(y.t, y.dir+"/shop")
	if *without == "keys" {
		y.write("shop/api.py", strings.Replace(y.read("shop/api.py"), passesKey, "", 1))
	}
	y.deployShop("--engine", y.anyOf([]string{"raft", "vsr"}))
	y.must("consumer", "create", "shop", "reports", "--topic", "ordered")
	y.must("access", "add", "shop-api", "--command", "shop:buy", "--query", "shop:orders", "--query", "shop:order_of", "--save", "api.token")
	y.must("access", "add", "shop-reports", "--consume", "shop:reports", "--save", "reports.token")
	y.must("propose", "shop", `{"restock":{"item":"tea","quantity":1000000,"cents":450}}`)

	s := &shop{db: startPostgres(y.t), apiAddr: y.network + "1:8000", clusterAddr: terminatingHAProxy.start(y.fleet)}
	s.buyers = &buyers{chronicle: y.chronicle, addr: y.network + "1:8080", violated: y.traffic.violated}
	s.proxyConfig = regexp.MustCompile(`(?m)^  server .*\n`).ReplaceAllString(y.read("proxy.conf"), "")
	y.until("", "ready", "--addr", s.clusterAddr, "--ca-file", terminatingHAProxy.ca)
	y.shop = s
	y.t.Cleanup(y.stopShop)
	y.reloadProxy()
	y.startShop()
	s.buyers.awaitOrders()
	s.buyers.resume()
	y.t.Cleanup(func() { s.buyers.pause() })
}

func (y *year) deployShop(flags ...string) {
	y.must(append([]string{"deploy", "shop", "--group", "shop", "--key", "signer"}, flags...)...)
}

func (y *year) upgradeShop() {
	version := fmt.Sprintf("version = %q", y.newName("release"))
	y.write("shop/machine.py", regexp.MustCompile(`version = ".*"`).ReplaceAllString(y.read("shop/machine.py"), version))
	y.deployShop()
}

// reloadProxy gives HAProxy the present servers, and waits until its old process has cut its connections.
func (y *year) reloadProxy() {
	y.log.Print("reload the proxy")
	config := y.shop.proxyConfig
	for _, s := range y.servers {
		config += fmt.Sprintf("  server %s %s\n", s.name, s.addr())
	}
	y.write("proxy.conf", config+fmt.Sprintf(shopListener, y.shop.buyers.addr, y.shop.apiAddr))
	reloads := func() int { return strings.Count(y.read("proxy.out"), terminatingHAProxy.reloaded) }
	before := reloads()
	eventually.True(y.t, "the proxy accepts signals", func() bool { return strings.Count(y.read("proxy.out"), "Loading success") > before })
	y.shell(terminatingHAProxy.reload)
	eventually.True(y.t, "the proxy has reloaded", func() bool { return reloads() > before })
}

// startPart starts a process of the shop, with the token and the log of that name.
func (y *year) startPart(name string, args ...string) *dev.Process {
	y.log.Print("start the shop's ", name)
	log, err := os.OpenFile(y.dir+"/"+name+".out", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	check(y.t, err)
	defer log.Close()
	env := slices.Concat(shopEnvironment(y.t), y.shop.db.env(), []string{
		"DIARCHY_ADDR=" + y.shop.clusterAddr, "DIARCHY_CA_FILE=../" + terminatingHAProxy.ca, "DIARCHY_TOKEN_FILE=../" + name + ".token",
	})
	p, err := y.tree.Start(dev.Spec{Name: name, Path: y.programs.python, Args: args, Dir: y.dir + "/shop", Env: env, Log: log})
	check(y.t, err)
	return p
}

func (y *year) startShop() {
	y.shop.api = y.startPart("api", "-m", "gunicorn", "--workers=2", "--threads=16", "--preload", "--bind", y.shop.apiAddr, "api:app")
	y.startConsumers()
}

func (y *year) stopShop() {
	if api := y.shop.api; api != nil {
		killAll(footprint.Family(api.PID()))
		<-api.Done()
	}
	y.killConsumers()
}

func (y *year) startConsumers() {
	for range 2 {
		y.shop.consumers = append(y.shop.consumers, y.startPart("reports", "reports.py", "postgresql://"))
	}
}

func (y *year) killConsumers() {
	y.log.Print("kill the shop's consumers")
	for _, p := range y.shop.consumers {
		p.Kill()
	}
	y.shop.consumers = nil
}

// reviveShop is like reviveServers.
func (y *year) reviveShop() {
	for _, p := range append(slices.Clone(y.shop.consumers), y.shop.api) {
		if hasExited(p) {
			y.violated(fmt.Sprintf("a process of the shop has exited: %v; see %s.out", p.Err(), p.Name()))
			y.stopShop()
			y.startShop()
			return
		}
	}
}

// auditShop needs the buyers to be paused.
func (y *year) auditShop() {
	y.shop.buyers.repeatOrders()
	state := y.storedOrders("shop")
	y.auditOrders("shop", state, y.now())
	newest := strings.TrimSpace(y.must("group", "select", "shop", "select max(id) from orders", "--tsv"))
	poll(y.t, "PostgreSQL has order "+newest, func() error {
		y.reviveShop()
		if got := y.shop.db.query("select max(id) from sales"); got != newest {
			return fmt.Errorf("its newest is %q", got)
		}
		return nil
	})
	reports := strings.ReplaceAll(y.shop.db.query("select "+orderColumns+" from sales order by event"), "|", "\t") + "\n"
	y.auditOrders("PostgreSQL", reports, y.now())
	if reports != state {
		y.violated(mark.Unsafe + "PostgreSQL's rows, in the order of their events, are not the shop's")
	}
}

const orderColumns = "id, buyer, item, quantity, cents"

// storedOrders returns a line for each order in a group's state.
func (y *year) storedOrders(group string) (rows string) {
	const page = "10000"
	for {
		sql := fmt.Sprintf("select %s from orders order by id limit %s offset %d", orderColumns, page, strings.Count(rows, "\n"))
		out, stderr, err := y.execute("group", "select", group, sql, "--tsv", "--limit", page)
		if err != nil {
			y.t.Fatalf("read %s: %v: %s", group, err, stderr)
		}
		if out == "" {
			return rows
		}
		rows += out
	}
}

func (y *year) auditOrders(database, rows string, at time.Duration) {
	y.log.Printf("audit %s: %d orders", database, strings.Count(rows, "\n"))
	stored := map[string][]int{}
	for line := range strings.Lines(rows) {
		var id int
		var buyer string
		_, err := fmt.Sscan(line, &id, &buyer)
		check(y.t, err)
		stored[buyer] = append(stored[buyer], id)
	}
	for _, v := range y.history().AuditOrders(at, stored) {
		y.violated(mark.Unsafe + database + ": " + v)
	}
}
