package suite

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/sdks/python"
)

var withShop = flag.Bool("shop", false, "run TestShop, which needs Flask and gunicorn")

const shopExample = "../../examples/shop"

func TestShopUnits_python(t *testing.T) {
	t.Parallel()
	pythonCommand(t) // skips if there is no Python
	interpreter, err := python.Interpreter(t.Context())
	check(t, err)
	cmd := exec.Command(interpreter, "-B", "-m", "unittest")
	cmd.Dir, cmd.Env, cmd.Stderr = shopExample, shopEnvironment(t), t.Output()
	check(t, cmd.Run())
}

// TestShop runs the one command of examples/shop: see 'make shop'.
func TestShop(t *testing.T) {
	if !*withShop {
		t.Skip("needs -shop")
	}
	s := newLocalShop(t)
	s.start()
	s.expect("ada", "first", tea(2), receipt{Status: 201, ID: 1})
	s.expect("ada", "first", `{"quantity": 2, "item": "tea"}`, receipt{Status: 201, ID: 1})
	s.expect("ada", "first", tea(3), receipt{Status: 422, Code: "key_reused"})
	s.expect("bo", "first", tea(2), receipt{Status: 201, ID: 2})
	for _, bad := range [][2]string{{"", tea(1)}, {strings.Repeat("k", 300), tea(1)}, {"k", "[]"}, {"k", "{"}} {
		s.expect("ada", bad[0], bad[1], receipt{Status: 400, Code: "invalid"})
	}
	refused := receipt{Status: 409, Code: "refused"}
	s.expect("a%00", "nul", tea(1), refused)
	s.expect("ada", "negative", tea(-1), refused)
	s.expect("ada", "bool", `{"item": "tea", "quantity": true}`, refused)
	s.expect("ada", "surrogate", `{"item": "\ud800", "quantity": 1}`, refused)
	s.expect("ada", "much", tea(97), refused)
	s.diarchy("propose", "shop-raft", `{"restock":{"item":"tea","quantity":50,"cents":500}}`)
	s.expect("ada", "much", tea(97), refused)
	s.awaitSales("1 ada 900,2 bo 900")

	s.stop()
	s.start()
	s.expect("ada", "first", tea(2), receipt{Status: 201, ID: 1})
	s.diarchy("backup", "save", ".data/saved.backup")
	s.expect("cy", "undone", tea(1), receipt{Status: 201, ID: 3})
	s.awaitSales("1 ada 900,2 bo 900,3 cy 500")
	s.diarchy("backup", "restore", ".data/saved.backup", "--group", "shop-raft", "--confirm", "shop-raft")
	s.expect("di", "later", tea(3), receipt{Status: 201, ID: 3})
	s.awaitSales("1 ada 900,2 bo 900,3 di 1500")
	equal(t, "the orders of a buyer", s.run("curl", "-fsS", "--noproxy", "*", s.addr+"/buyers/di/orders"),
		`{"orders":[{"buyer":"di","cents":1500,"id":3,"item":"tea","quantity":3}]}`)

	// Another release has sent the first attempt, with other bytes.
	s.diarchy("propose", "shop-raft", `{"buy": {"quantity": 1, "item": "tea", "buyer": "ed"}}`, "--idempotency-key", "buy/ed/across")
	s.expect("ed", "across", tea(1), receipt{Status: 201, ID: 4})
	s.expect("ed", "across", tea(2), receipt{Status: 422, Code: "key_reused"})
	s.expect("ada", "much", tea(1), receipt{Status: 422, Code: "key_reused"}) // the first was rejected
	s.awaitSales("1 ada 900,2 bo 900,3 di 1500,4 ed 500")
	s.stop()
}

// copyShop leaves out the data of a shop that has run in the checkout.
func copyShop(t *testing.T, dir string) {
	check(t, os.MkdirAll(dir, 0o700))
	for _, name := range []string{"machine.py", "api.py", "reports.py", "dev.py", "pyproject.toml"} {
		check(t, exec.Command("cp", filepath.Join(shopExample, name), dir).Run())
	}
}

func shopEnvironment(t *testing.T) []string {
	library, err := filepath.Abs("../python/src")
	check(t, err)
	return append(dev.PlainEnvironment(), "PYTHONPATH="+library)
}

func freeAddress(t *testing.T) string {
	port, err := dev.Port(0, map[int]bool{})
	check(t, err)
	return dev.Loopback(port)
}

func tea(quantity int) string { return fmt.Sprintf(`{"item": "tea", "quantity": %d}`, quantity) }

// A receipt is a response of the shop's API.
type receipt struct {
	Status, ID int
	Code       string
}

// browser reuses no connection, because net/http would silently repeat a request with a key if that one broke.
var browser = http.Client{Timeout: 3 * requestTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// postOrder makes one attempt. It fails if the response is not from the API's own code, such as a proxy's 502.
func postOrder(addr, buyer, key, body string) (r receipt, _ error) {
	post, err := http.NewRequest(http.MethodPost, "http://"+addr+"/buyers/"+buyer+"/orders", strings.NewReader(body))
	if err != nil {
		return r, err
	}
	post.Header = http.Header{"Idempotency-Key": {key}, "Content-Type": {"application/json"}}
	response, err := browser.Do(post)
	if err != nil {
		return r, err
	}
	defer response.Body.Close()
	r.Status = response.StatusCode
	if r.Status == http.StatusInternalServerError {
		r.Code = "exception"
	} else if err := json.NewDecoder(response.Body).Decode(&r); err != nil {
		return receipt{}, fmt.Errorf("%s: %w", response.Status, err)
	}
	return r, nil
}

// A localShop is a copy of the example, on 'diarchy dev'.
type localShop struct {
	t                      *testing.T
	cli, python, dir, addr string
	tree                   *dev.Tree
	process                *dev.Process
}

func newLocalShop(t *testing.T) *localShop {
	dir, err := shorttemp.Mkdir("shop")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &localShop{t: t, dir: dir, cli: filepath.Join(t.TempDir(), "diarchy"), addr: freeAddress(t), tree: dev.NewTree()}
	check(t, os.Symlink(provide(t, "current", program.Diarchy), s.cli))
	s.python, err = python.Interpreter(t.Context())
	check(t, err)
	copyShop(t, dir)
	t.Cleanup(func() {
		if s.process != nil {
			killAll(footprint.Family(s.process.PID()))
		}
		s.tree.Kill()
		if t.Failed() {
			t.Log(s.output())
		}
	})
	return s
}

func (s *localShop) start() {
	log, err := os.Create(s.dir + "/.out")
	check(s.t, err)
	defer log.Close()
	env := append(shopEnvironment(s.t), "PATH="+filepath.Dir(s.cli)+":"+os.Getenv("PATH"), "DIARCHY_CA_FILE=of-another-cluster")
	s.process, err = s.tree.Start(dev.Spec{Name: "shop", Path: s.python, Args: []string{s.dir + "/dev.py", "--bind", s.addr}, Env: env, Log: log})
	check(s.t, err)
	eventually.True(s.t, "the API listens", func() bool {
		if hasExited(s.process) {
			s.t.Fatal("the shop has exited")
		}
		return strings.Contains(s.output(), "Listening at")
	})
}

func (s *localShop) stop() {
	family := footprint.Family(s.process.PID())
	check(s.t, s.process.Stop(eventually.Context(s.t)))
	check(s.t, s.process.Err())
	s.process = nil
	eventually.True(s.t, "all its processes have ended", func() bool { return family.Descriptors() == 0 })
}

func (s *localShop) output() string {
	text, err := os.ReadFile(s.dir + "/.out")
	check(s.t, err)
	return string(text)
}

func (s *localShop) run(name string, args ...string) string {
	s.t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = s.dir, append(dev.PlainEnvironment(), "DIARCHY_PYTHON="+s.python)
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (s *localShop) diarchy(args ...string) {
	s.t.Helper()
	s.run(s.cli, append(args, "--addr", regexp.MustCompile(`DIARCHY_ADDR=(\S+)`).FindStringSubmatch(s.output())[1])...)
}

func (s *localShop) expect(buyer, key, body string, want receipt) {
	s.t.Helper()
	poll(s.t, "a final response", func() error {
		got, err := postOrder(s.addr, buyer, key, body)
		check(s.t, err)
		if got.Status == http.StatusServiceUnavailable {
			return errors.New(got.Code)
		}
		if got != want {
			s.t.Errorf("%s sent %s with the key %q: got %+v, want %+v", buyer, body, key, got, want)
		}
		return nil
	})
}

func (s *localShop) awaitSales(want string) {
	s.t.Helper()
	const script = `import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute(sys.argv[2]).fetchone(), end="")`
	const sql = `select group_concat(id || ' ' || buyer || ' ' || cents) from sales`
	poll(s.t, "the reports have "+want, func() error {
		if hasExited(s.process) {
			s.t.Fatal("the shop has exited")
		}
		out, err := exec.Command(s.python, "-c", script, s.dir+"/.data/reports.db", sql).CombinedOutput()
		if string(out) != want {
			return fmt.Errorf("they have %s (%v)", out, err)
		}
		return nil
	})
}
