//go:build unix

package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/planted"
)

func TestDevFollowsTheFiles_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		dir, group := tempHere(t), "shop-"+engine
		save := func(machine, comment string) { // in one step, as editors do
			if err := os.Rename(plantedProgram(t, dir+"/new", machine, comment), dir+"/shop"); err != nil {
				t.Fatal(err)
			}
		}
		save("panics", "")
		d := start(t, []string{"TMPDIR=" + dir}, "dev", "--any-ports", "--nodes", "1", "--engine", engine, "--plugin", dir+"/shop")
		addr := d.await(t, `(?s)DIARCHY_ADDR=(\S+).*Ctrl-C ends it`)[1]
		propose := func(command string) string {
			out, _ := diarchy(t, "propose", group, command, "--addr", addr, "--timeout", eventually.Patience.String())
			return strings.TrimSpace(out)
		}
		propose("put a 1")
		executable(t, dir+"/shop", "echo a mistake >&2")
		d.await(t, `a mistake.*\nThe groups go on`)
		save("panics", "")
		d.await(t, "The groups have the present files")
		executable(t, dir+"/shop", "echo a mistake >&2")
		d.await(t, `(?s)present files.*a mistake`)
		propose("put \x1b[2J")
		d.await(t, group+` is halted at command 2: put \\u001b\[2J`)
		save("panics", "no mend")
		d.await(t, group+" stays halted: .*\n.* group resolve "+group+" --at 2 --skip")
		save(planted.Sound, "")
		d.await(t, group+" has executed command 2")
		save(planted.Barrier, "")
		d.await(t, group+" goes on with its version")
		save(planted.Sound, "edited")
		d.await(t, group+" was upgraded")
		if keys := propose("keys"); keys != "a" {
			t.Errorf("the keys are %q", keys)
		}
		_ = d.cmd.Process.Signal(syscall.SIGTERM)
		d.wait(t)
	})
}

func TestTheFormInChromium_long(t *testing.T) {
	dir := tempHere(t)
	d := start(t, []string{"TMPDIR=" + dir}, "dev", "--any-ports", "--nodes", "1", "--engine", "raft", "--plugin", plantedProgram(t, dir+"/gate", planted.Barrier, ""))
	defer func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	}()
	s := openPage(t, browser(t), d.await(t, `(?s)watch: (http://\S+/).*Ctrl-C ends it`)[1])
	for _, width := range []int64{400, 1366} {
		s.do(chromedp.EmulateViewport(width, 800))
		s.until("an answer of eight lines is whole", `(o => (o.textContent = "line\n".repeat(8), o.scrollHeight <= o.clientHeight))(document.querySelector("#send output"))`)
	}
	for i := range 7 { // more than a browser has connections
		s.send("propose", "wait")
		s.shows("#recent b", fmt.Sprint(i+1))
	}
	s.shows("#callers", "4 waiting calls")
	s.send("propose", "open")
	s.shows("#callers", "0 waiting calls")
}

// An authorsEdit adds to the command "add" of a new project: it prints, emits an event, and crashes on an item.
type authorsEdit struct{ language, file, before, added, bug string }

func TestAuthorInChromium_long_python(t *testing.T) {
	const indent = "        "
	authorsEdit{
		"python", "machine.py", indent + "self.items[item] = Stock(",
		indent + "print('adding', item)\n" + indent + "self.emit('added', item)\n",
		indent + "if item == 'bomb':\n" + indent + "    raise ValueError('<b>no bombs</b>')\n",
	}.try(t)
}

func TestAuthorInChromium_long_typescript(t *testing.T) {
	authorsEdit{
		"typescript", "machine.ts", "    const stock = {",
		"    console.log('adding', item);\n    this.emit('added', item);\n",
		"    if (item === 'bomb') throw new Error('<b>no bombs</b>');\n",
	}.try(t)
}

func TestAuthorInChromium_long(t *testing.T) {
	authorsEdit{
		"go", "machine/machine.go", "\tstock := Stock{",
		"\tfmt.Println(\"adding\", o.Item)\n\tc.Emit(\"added\", o.Item)\n",
		"\tif o.Item == \"bomb\" {\n\t\tpanic(\"<b>no bombs</b>\")\n\t}\n",
	}.try(t)
}

func (e authorsEdit) try(t *testing.T) {
	dir := filepath.Join(tempHere(t), "shop")
	must(t, "plugin", "new", dir, "--lang", e.language)
	if e.language == "typescript" { // in place of npm install
		modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
		if _, err := os.Stat(modules); err != nil {
			t.Skip("run 'make tools-typescript'")
		}
		if err := errors.Join(os.Symlink(modules, dir+"/../node_modules"), os.Mkdir(dir+"/node_modules", 0o700), os.Symlink("../diarchy", dir+"/node_modules/diarchy")); err != nil {
			t.Fatal(err)
		}
	}
	source, query := readAll(t, dir+"/"+e.file), `{"stock": {"item": "bomb"}}`
	save := func(lines string) {
		if !strings.Contains(source, e.before) {
			t.Fatalf("the new project lacks %q", e.before)
		}
		write(t, dir+"/"+e.file, strings.Replace(source, e.before, lines+e.before, 1))
	}
	save(e.added + e.bug)
	d := start(t, []string{"TMPDIR=" + tempHere(t), "GOPROXY=off"}, "dev", "--any-ports", "--plugin", dir)
	defer func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	}()
	at := d.await(t, `(?s)watch: (http://\S+/).*DIARCHY_ADDR=([^,]+),.*Ctrl-C ends it`)
	s := openPage(t, browser(t), at[1])
	s.do(chromedp.EmulateViewport(1366, 800))
	s.until("the form has an example", `/count/.test(document.querySelector("textarea").value)`)
	s.until("the machine fills the first screen", `callers.getBoundingClientRect().bottom <= 800 && panel.getBoundingClientRect().top > 800`)

	s.send("propose", `{"add": {"item": "<i>apples", "count": 3}}`)
	s.shows("#send output", `"count":3`)
	s.shows("#recent .answered", `"count":3`)
	s.shows("#recent .event", "apples")
	s.shows("#tree", `<i>apples`)
	s.shows("#output", `adding <i>apples`)
	s.send("propose", `{"take": {"item": "pears", "count": 1}}`)
	s.shows("#recent .refused", "not enough")
	if got := must(t, "group", "state", "shop-vsr", "items/<i>apples/count", "--addr", at[2]); !strings.Contains(got, "3\n") {
		t.Errorf("group state: %s", got)
	}

	s.send("propose", `{"add": {"item": "bomb", "count": 7}}`)
	for _, text := range []string{"<b>no bombs</b>", `"item": "bomb"`, filepath.Base(e.file), "The traceback", "Mend the machine and save"} {
		s.shows(".halt", text)
	}
	d.await(t, `shop-vsr is halted at command 3: .*"bomb"`)
	save(e.added + "(\n")
	d.await(t, "The groups go on with the version that they have")
	s.shows("#alert", filepath.Base(e.file))
	s.picture("alert")
	save(e.added)
	s.until("the halt and the syntax error are over", `!document.querySelector(".halt")`)
	s.shows("#tree", "bomb")
	s.send("query", query)
	s.shows("#send output", `"count":7`)
	if out := d.output(); strings.Count(out, "| adding <i>apples") != 1 || !strings.Contains(strings.Split(out, "is halted")[0], "| adding bomb") {
		t.Errorf("the output is not there once:\n%s", out)
	}

	node := openPage(t, s.ctx, "http://"+at[2]+"/")
	node.do(chromedp.Navigate("http://" + at[2] + "/?group=shop-vsr"))
	node.until("a node's form has an example, and sends no commands", `/item/.test(document.querySelector("textarea").value) && !document.getElementById("propose")`)
	node.send("query", query)
	node.shows("#send output", `"count":7`)
	node.silent()

	s.checkOneGestureIsOneRequest(query)
	s.checkFreshStartUnderLoad(at[2])
	save("")
	eventually.True(t, "a save reaches both groups under load", func() bool {
		_, later, _ := strings.Cut(d.output(), "have started afresh")
		return strings.Count(later, "was upgraded") == 2
	})
}

// Ctrl-Enter sends a text as what it is, whichever example the form had before. A double click sends it once.
func (s *browserPage) checkOneGestureIsOneRequest(query string) {
	const command = `{"add": {"item": "twice", "count": 1}}`
	s.value(`(window.sent = [], window.fetch = ((real) => (url, o) => (sent.push(url.split("/").pop()), real(url, o)))(fetch), "")`)
	for example, text := range map[string]string{"propose": query, "query": command} {
		s.value(fmt.Sprintf(`(document.querySelector(".examples .%s").click(), document.querySelector("textarea").value = %q)`, example, text))
		s.do(chromedp.Focus("textarea"))
		for _, isRepeated := range []bool{false, true} {
			s.call(chromedp.Call(s.ctx, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", Modifiers: 2, AutoRepeat: &isRepeated}))
		}
		if got := s.value(`sent.splice(0).join()`); got == example || strings.Contains(got, ",") || got == "" {
			s.t.Errorf("after an example for %s, Ctrl-Enter has sent %s to %q", example, text, got)
		}
	}
	s.doubleClick("propose", func() {})
	if got := s.value(`sent.join()`); got != "propose" {
		s.t.Errorf("a double click has sent %q", got)
	}
}

func (s *browserPage) checkFreshStartUnderLoad(addr string) {
	groups := func() string { return must(s.t, "group", "list", "-o", "json", "--addr", addr) }
	ids := regexp.MustCompile(`"name": "shop-\w+",\s+"id": "[^"]+"`).FindAllString(groups(), -1)
	s.press("cut-n3")
	s.shows("#bench-n3", "Reconnect")
	s.press("afresh")
	s.shows("#afresh-outcome.bad", "reconnect n3 first")
	s.press("heal-n3")
	s.press("load")
	s.isWrittenTo()
	s.press("afresh")
	s.shows("#afresh-outcome", "have started afresh")
	if now := groups(); len(ids) != 2 || strings.Contains(now, ids[0]) || strings.Contains(now, ids[1]) {
		s.t.Errorf("the groups were %v, and are %s", ids, now)
	}
	s.until("the state is new, and the load goes on", `!tree.textContent.includes("bomb") && load.textContent == "Stop writing"`)
	s.isWrittenTo()
}

// send types into the form, and presses one of its buttons.
func (s *browserPage) send(button, text string) {
	s.t.Helper()
	s.until("there is a form", fmt.Sprintf(`(document.querySelector("textarea").value = %q, true)`, text))
	s.press(button)
}

func (s *browserPage) shows(selector, text string) {
	s.t.Helper()
	s.until(selector+" has "+text, fmt.Sprintf(`!!document.querySelector(%q)?.textContent.includes(%q)`, selector, text))
}
