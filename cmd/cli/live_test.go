//go:build unix

package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// browserPage is a page that is open in a browser. It records the browser's errors, and
// requests to other sites.
type browserPage struct {
	t   *testing.T
	ctx context.Context

	mu   sync.Mutex
	said []string
}

// browser starts a real browser.
func browser(t *testing.T, more ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	path := ""
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil && path == "" {
			path = found
		}
	}
	if path == "" {
		t.Skip("there is no Chromium here: apt-get install chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.WSURLReadTimeout(eventually.Patience))
	all, end := chromedp.NewExecAllocator(t.Context(), append(options, more...)...)
	t.Cleanup(end)
	return all
}

// openPage opens a page in a browser. Pass the context of the browser or of one of its open
// pages.
func openPage(t *testing.T, in context.Context, base string) *browserPage {
	t.Helper()
	ctx, cancel := chromedp.NewContext(in)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 4*shownWithin) // for the browser's other commands
	t.Cleanup(cancel)
	s := &browserPage{t: t, ctx: ctx}
	messages := chromedp.Console(ctx)
	requests := chromedp.Events(ctx, network.RequestWillBeSent)
	go func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			s.complain("console: " + m.String())
		}
	}()
	go func() {
		for e, err := range requests {
			if err != nil {
				return
			}
			if u := e.Request.URL; !strings.HasPrefix(u, base) && !strings.HasPrefix(u, "data:") {
				s.complain("a request to " + u)
			}
		}
	}()
	s.do(chromedp.Navigate(base))
	return s
}

func (s *browserPage) complain(what string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.said = append(s.said, what)
}

func (s *browserPage) do(steps ...chromedp.Action[chromedp.Void]) {
	s.t.Helper()
	if err := chromedp.Do(s.ctx, steps...); err != nil {
		s.t.Fatalf("%v\n%s", err, s.text())
	}
}

// shownWithin is how long a test waits for a change on a page. It is long, because the
// computer may be busy with other tests.
const (
	shownWithin = eventually.Patience
	lookEvery   = 100 * time.Millisecond
)

// until polls the page, without reloading it, until a JavaScript expression becomes true. chromedp.Poll would
// stay with one document, which just after a navigation may be the old one.
func (s *browserPage) until(what, expression string) {
	s.t.Helper()
	for end := time.Now().Add(shownWithin); ; time.Sleep(lookEvery) {
		shown, err := chromedp.Run(s.ctx, chromedp.Evaluate[bool]("Boolean("+expression+")"))
		if shown {
			return
		} else if time.Now().After(end) {
			s.t.Fatalf("the page does not show that %s: %v\n%s", what, err, s.text())
		}
	}
}

func (s *browserPage) text() string {
	out, err := chromedp.Run(s.ctx, chromedp.Evaluate[string]("document.body.innerText"))
	if err != nil {
		return err.Error()
	}
	return out
}

// TestLivePage_extended watches the page of 'diarchy dev' while groups on both engines fail over.
func TestLivePage_extended(t *testing.T) {
	t.Parallel()
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, "dev", "--any-ports")
	defer func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	}()
	base := d.await(t, `watch: (http://\S+/)`)[1]
	checkButtonsAreProtected(t, base)
	s := openPage(t, browser(t), base)
	s.until("all is well", `document.querySelector("h1").textContent == "All is well"`)
	s.press("load")
	s.isWrittenTo()
	for i, e := range engineNames() {
		if i > 0 {
			s.until("all is well again", `document.querySelector("h1").textContent == "All is well"`)
		}
		s.failOver("kv-" + e)
	}
	s.until("all is well after that", `document.querySelector("h1").textContent == "All is well"`)
	s.insist("switch-kv-raft-vsr", "kv-raft runs on vsr",
		`((a) => a.querySelector(".engine").textContent == "vsr" && /view \d+ of era 1/.test(a.textContent))(document.querySelector("article"))`)
	s.until("it can switch back", `!!document.getElementById("switch-kv-raft-raft")`)
	// The page of a single node is the same, except that it has no buttons.
	addr := d.await(t, `DIARCHY_ADDR=([^,]+),`)[1]
	ready(t, addr) // the node may have just been restarted
	node := openPage(t, s.ctx, "http://"+addr+"/")
	node.until("it is live", `document.getElementById("said").textContent == "live,"`)
	node.until("there are no buttons", `document.querySelectorAll("form button").length == 0 && document.querySelectorAll("article").length == 2`)
	node.silent()
	s.silent()
}

func (s *browserPage) silent() {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.said) > 0 {
		s.t.Errorf("the browser reported:\n%s", strings.Join(s.said, "\n"))
	}
}

// press waits for the button with this id, and presses it.
func (s *browserPage) press(id string) {
	s.t.Helper()
	s.until("there is a button "+id, fmt.Sprintf(`((b) => b && (b.click(), true))(document.getElementById(%q))`, id))
}

// insist presses a button until an expression is true. On a busy computer the cluster may refuse at
// first, because it is between two leaders. The browser reports each refusal as an error.
func (s *browserPage) insist(id, what, expression string) {
	s.t.Helper()
	s.press(id)
	s.until(what, fmt.Sprintf(`(%s) || ((refused, b) => {
		if (refused.textContent && b) { refused.textContent = ""; b.click(); }
		return false;
	})(document.getElementById("refused"), document.getElementById(%q))`, expression, id))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.said = slices.DeleteFunc(s.said, func(said string) bool { return strings.Contains(said, "409 (Conflict)") })
}

// failOver kills the leader of a group, waits for another leader, and starts the killed
// node again.
func (s *browserPage) failOver(group string) {
	s.t.Helper()
	leader, err := chromedp.Run(s.ctx, chromedp.Poll[string](fmt.Sprintf(
		`[...document.querySelectorAll(".bench")].find((b) => b.textContent.includes(%q))?.id.replace("bench-", "")`, group),
		chromedp.WithPollingTimeout(shownWithin), chromedp.WithPollingInterval(lookEvery)))
	if err != nil {
		s.t.Fatalf("nobody leads %s: %v\n%s", group, err, s.text())
	}
	s.press("kill-" + leader)
	// The page names the replica until gossip has noticed, and then the node.
	s.until(leader+" is missing", fmt.Sprintf(`document.getElementById("state").textContent.includes(" %s cannot be reached")`, leader))
	s.until(group+" continues without "+leader, fmt.Sprintf(`((group, killed) => {
		const article = [...document.querySelectorAll("article")].find((a) => a.querySelector("h2").textContent == group);
		const now = article.querySelector(".lead b").textContent;
		return now != killed && now != "No leader" && [...document.querySelectorAll(".changes tbody tr")].some((r) =>
			r.querySelector("th").textContent.includes(group) && r.textContent.includes("→") && r.querySelector("td b").textContent == now);
	})(%q, %q)`, group, leader))
	s.until("the failover is drawn", fmt.Sprintf(`((fold) => !!fold && (fold.open = true) && !!document.getElementById("failover-of-%s") &&
		fold.textContent.includes("%s killed"))(document.getElementById("failovers"))`, group, leader))
	s.press("start-" + leader)
	s.until("the diagram stays open", fmt.Sprintf(`!!document.getElementById("kill-%s") && document.getElementById("failovers").open`, leader))
}

// Only somebody who has read the page may use its buttons. So a request is refused if it
// lacks the page's token, comes from another site, or uses another host name.
func checkButtonsAreProtected(t *testing.T, base string) {
	t.Helper()
	page, err := http.Get(base)
	if err != nil {
		t.Fatal(err)
	}
	html, err := io.ReadAll(page.Body)
	page.Body.Close()
	token := regexp.MustCompile(`name="token" value="(\w+)"`).FindSubmatch(html)
	if err != nil || token == nil {
		t.Fatalf("the page has no token: %v\n%s", err, html)
	}
	for what, edit := range map[string]func(*http.Request, url.Values){
		"without the token": func(_ *http.Request, form url.Values) { form.Del("token") },
		"from another site": func(r *http.Request, _ url.Values) { r.Header.Set("Origin", "http://example.com") },
		"by another name":   func(r *http.Request, _ url.Values) { r.Host = "example.com" },
	} {
		form := url.Values{"do": {"kill n1"}, "token": {string(token[1])}}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+"act", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		edit(r, form)
		r.Body = io.NopCloser(strings.NewReader(form.Encode()))
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if answer.StatusCode != http.StatusForbidden {
			t.Errorf("a request %s: status %d, expected it to be refused", what, answer.StatusCode)
		}
	}
}
