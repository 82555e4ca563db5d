//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// devPage is the page of a 'diarchy dev' with the key-value machine.
type devPage struct {
	*browserPage
	base, addrs string
}

// The steps share a cluster and a browser. Each begins on the front page, when all is well.
func TestDevPageShowsWhatIsTrue_long(t *testing.T) {
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, "dev", "--any-ports")
	defer func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	}()
	at := d.await(t, `(?s)watch: (http://\S+/).*DIARCHY_ADDR=(\S+).*Ctrl-C ends it`)
	first := openPage(t, browser(t), at[1])
	first.value(`(location.href = "about:blank")`) // it only keeps the browser open
	for _, step := range []struct {
		name string
		run  func(devPage)
	}{
		{"equal timeouts", devPage.equalTimeouts},
		{"nothing is cut off", devPage.nothingIsClipped},
		{"put and delete", devPage.putAndDelete},
		{"double click", devPage.doubleClickOnPause},
		{"two cuts", devPage.twoCuts},
		{"commands behind", devPage.commandsBehind},
		{"pause of a switch", devPage.pauseOfASwitch},
		{"failover after a switch", devPage.failoverAfterASwitch},
		{"all killed", devPage.allKilled},
	} {
		passed := t.Run(step.name, func(t *testing.T) {
			s := devPage{openPage(t, first.ctx, at[1]), at[1], at[2]}
			s.do(chromedp.EmulateViewport(1366, 800))
			s.isWell()
			step.run(s)
			s.silent()
		})
		if !passed {
			return
		}
	}
}

func (s devPage) isWell() {
	s.t.Helper()
	s.until("all is well", `said.textContent == "live," && document.querySelector("h1").textContent == "All is well"`)
}

func (s devPage) equalTimeouts() {
	s.shows("#panel", "All engines have a timeout of 500 ms")
	for _, e := range engineNames() {
		if options := s.status("kv-" + e).Options; len(options) > 0 {
			s.t.Errorf("kv-%s replaces the node's timeouts: %v", e, options)
		}
	}
}

func (s devPage) nothingIsClipped() {
	for _, width := range []int64{375, 960, 1366} {
		s.do(chromedp.EmulateViewport(width, 800))
		s.shows(".replicas", "state machine running")
		s.picture(fmt.Sprint("front-", width))
		s.until(fmt.Sprint("no text is clipped at the width ", width), `![...document.querySelectorAll("td, th, small, button")].some((e) =>
			e.scrollWidth > e.clientWidth + 1 && e.clientWidth || e.matches("small") && e.scrollHeight > e.clientHeight + 1)`)
	}
}

func (s devPage) putAndDelete() {
	group := openPage(s.t, s.ctx, s.base)
	group.do(chromedp.Navigate(s.base + "?group=kv-vsr"))
	group.shows("#ask", "Put and delete") // from now on, results are recorded
	s.do(chromedp.Click(`a[href$="kv-vsr/kv"]`))
	s.shows("#keys", "There are no keys")
	s.linksWork()
	s.do(chromedp.SendKeys(`[name="key"]`, "a"), chromedp.SendKeys(`[name="value"]`, "hello world"))
	s.doubleClick("put", func() {})
	s.shows("pre", "hello world")
	s.picture("key")
	if got := must(s.t, "kv", "get", "a", "-g", "kv-vsr", "--addr", s.addrs); !strings.Contains(got, "hello world") {
		s.t.Errorf("the key holds %s", got)
	}
	s.press("delete")
	s.shows("#keys", "There are no keys")
	group.do(chromedp.Reload())
	group.until("both commands are there once, with their results", `[...document.querySelectorAll("#recent li")].map((li) =>
		[...li.querySelectorAll("p.data, .answered .data")].map((p) => p.textContent).join(": ").replace(/\d+/, "N")).join() ==
		'delete a: deleted (was revision N),put a "hello world": revision N'`)
	group.picture("group")
}

func (s devPage) doubleClickOnPause() {
	s.doubleClick("pause-n3", func() { s.shows("#bench-n3", "Resume") })
	s.shows("#state", "n3")
	s.until("n3 is still paused", `document.querySelector("#bench-n3 em")?.textContent == "paused"`)
	s.press("resume-n3")
}

func (s devPage) twoCuts() {
	s.press("cut-n1")
	s.press("cut-n2")
	s.shows("#bench-n2", "Reconnect")
	s.press("heal-n1")
	s.until("only n2 is cut off", `["cut-n1", "heal-n2", "cut-n3"].every((id) => document.getElementById(id))`)
	s.press("heal-n2")
}

// follower returns a node that leads neither group.
func (s devPage) follower() string {
	const find = `[...document.querySelectorAll(".toggles")].map((f) => f.parentElement).find((b) => !b.querySelector(".led"))`
	s.until("both groups have leaders", `document.querySelectorAll(".bench:has(.toggles) .led").length == 2`)
	return s.value(find + `.id.replace("bench-", "")`)
}

// The page never says more than the group has executed, as it would with raft's log positions.
func (s devPage) commandsBehind() {
	s.press("load")
	s.isWrittenTo()
	node := s.follower()
	s.press("cut-" + node)
	s.until("both groups count in commands", `[...document.querySelectorAll("article")].every((a) => {
		const numbers = (pattern) => [...a.innerText.matchAll(pattern)].map((m) => Number(m[1].replaceAll(",", "")));
		const [behind] = numbers(/([\d,]+) commands behind/g);
		return behind > 100 && behind <= Math.max(...numbers(/at command ([\d,]+)/g));
	})`)
	s.picture("behind")
	others := s.value(`[...document.querySelectorAll(".bench:has(.led) a")].map((a) => a.host).join()`)
	for _, e := range engineNames() {
		eventually.True(s.t, "group status has commands and time", func() bool {
			out, _ := diarchy(s.t, "group", "status", "kv-"+e, "--addr", others)
			return regexp.MustCompile(node+` +not reachable .* silent for \d`).MatchString(out) && regexp.MustCompile(`leader +voter +\d+ +\d+ command`).MatchString(out)
		})
	}
	s.until("it has lost its leader for long", `/unreachable\s*for ([6-9]|\d\d) s/.test(document.querySelector("article").innerText)`)
	s.press("heal-" + node)
}

// A follower has been without a leader in the step before. That is no pause of the group.
func (s devPage) pauseOfASwitch() {
	began := time.Now()
	s.switchToVSR()
	const row = `[...document.querySelectorAll(".changes tr")].find((r) => r.textContent.includes("switches from raft to vsr"))`
	s.until("the switch is listed with its pause", `/\d/.test(`+row+`.querySelector(".gap").textContent)`)
	s.picture("switched")
	pause, err := time.ParseDuration(strings.ReplaceAll(s.value(row+`.querySelector(".gap").textContent`), " ", ""))
	if err != nil || pause > time.Since(began) {
		s.t.Errorf("the pause of %s has begun before the switch, or: %v", pause, err)
	}
}

func (s devPage) switchToVSR() {
	s.insist("switch-kv-raft-vsr", "kv-raft runs on vsr", `document.querySelector("article .engine").textContent == "vsr"`)
	eventually.True(s.t, "the old engine has stopped", func() bool { return s.status("kv-raft").Switch == nil })
}

func (s devPage) failoverAfterASwitch() {
	s.failOver("kv-raft")
	s.until("the failover has its fault and its time",
		`/^kv-raft on vsr, n\d killed at \d\d:\d\d:\d\d: detection/.test(document.getElementById("failover-of-kv-raft").textContent)`)
	s.picture("failover")
}

func (s devPage) allKilled() {
	group := openPage(s.t, s.ctx, s.base)
	group.do(chromedp.Navigate(s.base + "?group=kv-vsr"))
	group.shows("#state", "3 of 3 voters healthy")
	node := openPage(s.t, s.ctx, "http://"+strings.Split(s.addrs, ",")[0]+"/")
	node.shows("#live", "live,")
	for _, name := range []string{"n1", "n2", "n3"} {
		s.press("kill-" + name)
	}
	for _, p := range []*browserPage{s.browserPage, group} {
		p.do(chromedp.Reload())
		p.shows("#live", "old data, from")
		p.until("nothing counts as healthy", `!/voters healthy|nodes reachable|Led by|(?<!was )(alive|healthy)/.test(document.body.innerText)`)
	}
	s.picture("killed")
	node.shows("h1", "No connection")
	for _, name := range []string{"n1", "n2", "n3"} {
		s.press("start-" + name)
	}
	s.isWell()
	node.shows("#live", "live,")
	node.until("the headline is back", `document.querySelector("h1").textContent != "No connection"`)
}

func (s devPage) status(group string) (st service.GroupStatus) {
	s.t.Helper()
	answer, err := http.Get("http://" + strings.Split(s.addrs, ",")[0] + "/v1/groups/" + group)
	if err == nil {
		defer answer.Body.Close()
		err = json.NewDecoder(answer.Body).Decode(&st)
	}
	if err != nil || st.Name != group {
		s.t.Fatalf("no status of %s: %v", group, err)
	}
	return st
}

func TestPagesBehindAProxy_long(t *testing.T) {
	dir := tempHere(t)
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 1, AnyPorts: true, Blocks: "group \"orders\" {\n engine = \"raft\"\n machine = \"builtin:kv\"\n replicas = 1\n}\n"})
	n := cl.Nodes[0]
	n.AddConfig(write(t, dir+"/token.hcl", fmt.Sprintf("client { token_file = %q }\n", write(t, dir+"/admin", "first-admin"))))
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	const key = "invoices/año 1"
	for _, args := range [][]string{{"kv", "put", key, "paid \u202eby ann", "-g", "orders"}, {"access", "add", "billing", "--read", "orders:invoices/", "--save", dir + "/billing"}} {
		eventually.True(t, args[0]+" succeeds", func() bool {
			_ = os.Remove(dir + "/billing")
			_, code := diarchy(t, append(args, "--addr", n.ClientAddr(), "--token-file", dir+"/admin")...)
			return code == 0
		})
	}
	// Each token gets a proxy, because a browser remembers one password for a site.
	site := func(token string) (base, login string) {
		proxy := httptest.NewTLSServer(http.StripPrefix("/ops/diarchy", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.ClientAddr()})))
		t.Cleanup(proxy.Close)
		base = proxy.URL + "/ops/diarchy/"
		return base, strings.Replace(base, "//", "//any:"+token+"@", 1)
	}
	base, login := site("first-admin")
	limitedBase, limitedLogin := site(strings.TrimSpace(readAll(t, dir+"/billing")))

	s := openPage(t, browser(t, chromedp.IgnoreCertErrors), login)
	s.do(chromedp.Navigate(base))
	s.shows("#live", "live,")
	s.linksWork()
	s.do(chromedp.Click("article h2 a"))
	s.shows("#recent", `put "invoices/año 1" "paid \u202eby ann"`)
	s.linksWork()

	s.do(chromedp.Navigate(limitedLogin))
	s.until("the refusal is a page, with its style", `document.querySelector("h1").textContent == "Forbidden" && document.styleSheets[0].cssRules.length`)
	s.shows("main", "kv?prefix=PREFIX")
	s.picture("forbidden")
	s.do(chromedp.Navigate(limitedBase+"groups/orders/kv?prefix=invoices/"), chromedp.Click(".keys tbody a"))
	s.shows("pre", `paid \u202eby ann`)
	s.until("the prefix is kept", `document.querySelector('[name="prefix"]').value == "invoices/"`)
	s.linksWork()
	s.value(`(fetch(document.querySelector('a[href$="download"]').href).then((a) => (window.disposition = a.headers.get("Content-Disposition"))), "")`)
	s.until("the file is named after the key", `decodeURIComponent(disposition) == "attachment; filename*=utf-8''invoices_año 1.bin"`)
}

// linksWork follows every link of the page that stays on its site.
func (s *browserPage) linksWork() {
	s.t.Helper()
	s.value(`(Promise.all([...document.links].filter((a) => a.origin == location.origin).map((a) => fetch(a.href).then((r) => r.ok ? "" : r.status + " " + a.href)))
		.then((all) => (window.broken = all.length ? all.join("") : "no links")), "")`)
	s.until("all links have answered", `window.broken !== undefined`)
	if broken := s.value("broken"); broken != "" {
		s.t.Errorf("broken links: %s", broken)
	}
}

func (s *browserPage) isWrittenTo() {
	s.t.Helper()
	s.until("the groups are written to", `((all) => all.length && all.every((a) => parseInt(a.querySelector(".figures .now b").textContent) > 0))([...document.querySelectorAll("article")])`)
}

// value evaluates an expression whose result is a string.
func (s *browserPage) value(expression string) string {
	s.t.Helper()
	out, err := chromedp.Run(s.ctx, chromedp.Evaluate[string](expression))
	s.call(nil, err)
	return out
}

func (s *browserPage) call(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.text())
	}
}

// doubleClick clicks twice at the place of a button, and calls a function in between.
func (s *browserPage) doubleClick(id string, between func()) {
	s.t.Helper()
	var x, y float64
	s.call(fmt.Sscan(s.value(fmt.Sprintf(`((b) => (b.scrollIntoView({block: "center"}), ((r) => r.x + r.width / 2 + " " + (r.y + r.height / 2))(b.getBoundingClientRect())))(document.getElementById(%q))`, id)), &x, &y))
	click := func(count int64) {
		for _, half := range []input.DispatchMouseEventParams{{Type: "mousePressed"}, {Type: "mouseReleased"}} {
			half.X, half.Y, half.Button, half.ClickCount = x, y, "left", count
			s.call(chromedp.Call(s.ctx, input.DispatchMouseEvent, half))
		}
	}
	click(1)
	between()
	click(2)
}

// picture saves a screenshot if PAGE_PICTURES names a directory.
func (s *browserPage) picture(name string) {
	if dir := os.Getenv("PAGE_PICTURES"); dir != "" {
		png, err := chromedp.Run(s.ctx, chromedp.FullScreenshot(100))
		s.call(nil, err)
		s.call(nil, os.WriteFile(filepath.Join(dir, name+".png"), png, 0o600))
	}
}
