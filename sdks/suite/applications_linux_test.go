package suite

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

var frameworks = flag.String("frameworks", "", "the directory that .ci/applications has filled, for TestApplications")

const seatsEach = 1000

// A recipe's servers answer POST /seats/SEAT/BUYER at $PORT.
var recipes = []struct {
	name, engine string
	servers      []string
}{
	{"gunicorn", "raft", []string{"gunicorn -b 127.0.0.1:$PORT -w 4 --preload project"}},
	{"uwsgi", "vsr", []string{"uwsgi --http-socket 127.0.0.1:$PORT --master --processes 4 --enable-threads --disable-logging --module project"}},
	{"fastapi", "raft", []string{"uvicorn --host 127.0.0.1 --port $PORT --workers 2 --no-access-log api:app"}},
	{"celery", "vsr", []string{
		"redis-server --bind 127.0.0.1 --port $REDIS --save ''",
		"celery -A tasks worker -c 4 --max-tasks-per-child 100",
		"gunicorn -b 127.0.0.1:$PORT -w 4 enqueue",
	}},
	{"next", "raft", []string{"next build && next start -H 127.0.0.1 -p $PORT"}},
	{"node", "vsr", []string{"node platform.mjs"}},
	{"bun", "raft", []string{"bun platform.mjs"}},
	{"deno", "vsr", []string{"deno run --allow-all platform.mjs"}},
}

// tsc must find the types of each entry point with its resolution for CommonJS.
const entryPoints = `
export { Client, Op, Refused } from "diarchy";
export { command, Machine } from "diarchy/plugin";
export { SqlMachine } from "diarchy/plugin/sql";
export { Replica } from "diarchy/plugin/testing";
`

// TestApplications runs the code of docs/developing/applications.md: see 'make applications'.
func TestApplications(t *testing.T) {
	if *frameworks == "" {
		t.Skip("needs -frameworks")
	}
	check(t, exec.Command("cp", "-rT", "testdata/applications", *frameworks).Run())
	saveBlocks(t, "../../docs/developing/applications.md")
	saveBlocks(t, "../../README.md")
	sources, err := filepath.Abs("../python/src")
	check(t, err)
	t.Setenv("PYTHONPATH", sources+":"+*frameworks+"/seats")
	for _, dir := range []string{"node_modules/.bin", "bun/bin", "deno/bin", "python/bin"} {
		t.Setenv("PATH", filepath.Join(*frameworks, dir)+":"+os.Getenv("PATH"))
	}
	for _, name := range strings.Fields("PYTHONDONTWRITEBYTECODE NEXT_TELEMETRY_DISABLED DO_NOT_TRACK DENO_NO_UPDATE_CHECK") {
		t.Setenv(name, "1")
	}
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	plugin, err := exec.Command(binary, "plugin", "build", *frameworks+"/seats", "--out", filepath.Join(t.TempDir(), "seats")).Output()
	check(t, err)
	start := func(t *testing.T, engine string) *cluster {
		blocks := fmt.Sprintf("%s\ngroup \"seats\" {\n engine = %q\n machine = \"plugin:seats\"\n replicas = 3\n}", plugin, engine)
		c := subject{binary: binary, engine: engine}.start(t, 3, blocks, nil)
		_, follower := c.roles(t, "seats")
		t.Setenv("DIARCHY_ADDR", c.relays[follower].addr)
		return c
	}

	for _, r := range recipes {
		t.Run(r.name, func(t *testing.T) {
			c := start(t, r.engine)
			sellSeats(t, c, startServers(t, r.servers))
		})
	}
	t.Run("commonjs", func(t *testing.T) {
		start(t, "vsr")
		check(t, os.WriteFile(*frameworks+"/commonjs/shop.ts", []byte(entryPoints), 0o600))
		check(t, inApplication(t, "cd commonjs && tsc --module commonjs --target es2022 --strict --types node shop.ts && jest --rootDir .").Run())
	})
}

// saveBlocks writes a page's Python and JavaScript to the files that their blocks name.
func saveBlocks(t *testing.T, page string) {
	text, err := os.ReadFile(page)
	check(t, err)
	for _, block := range regexp.MustCompile("(?ms)^```(?:python|js) (\\S+)\n(.*?)^```").FindAllSubmatch(text, -1) {
		path := filepath.Join(*frameworks, string(block[1]))
		check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		check(t, os.WriteFile(path, block[2], 0o600))
	}
}

func inApplication(t *testing.T, line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir, cmd.Stdout, cmd.Stderr = *frameworks, t.Output(), t.Output()
	return cmd
}

// startServers returns the address of the application, once that listens.
func startServers(t *testing.T, lines []string) string {
	var listeners []net.Listener
	for _, name := range []string{"PORT", "REDIS"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		t.Setenv(name, fmt.Sprint(l.Addr().(*net.TCPAddr).Port))
		listeners = append(listeners, l)
	}
	for _, l := range listeners {
		check(t, l.Close())
	}
	addr, redis := listeners[0].Addr().String(), "redis://"+listeners[1].Addr().String()
	t.Setenv("CELERY_BROKER_URL", redis)
	t.Setenv("CELERY_RESULT_BACKEND", redis)
	for _, line := range lines {
		server := inApplication(t, line)
		server.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		check(t, server.Start())
		t.Cleanup(func() {
			_ = offspring.SignalGroup(server.Process.Pid, syscall.SIGKILL)
			_ = server.Wait()
		})
	}
	eventually.True(t, "the application listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return addr
}

// sellSeats lets two buyers ask for each seat, kills the leader meanwhile, and audits the sales.
func sellSeats(t *testing.T, c *cluster, addr string) {
	leader, _ := c.roles(t, "seats")
	var sales [seatsEach]atomic.Int32
	var orders atomic.Int32
	var buyers sync.WaitGroup
	for range 8 {
		buyers.Go(func() {
			for order := orders.Add(1) - 1; order < 2*seatsEach && !t.Failed(); order = orders.Add(1) - 1 {
				if order == seatsEach {
					leader.Process().Kill()
				}
				if isSold, err := buySeat(addr, order/2, order); err != nil {
					t.Error(err)
				} else if isSold {
					sales[order/2].Add(1)
				}
			}
		})
	}
	buyers.Wait()
	for seat := range sales {
		_, err := c.witness.Group("seats").Propose(eventually.Context(t), fmt.Appendf(nil, `{"buy":{"seat":%d,"buyer":"audit"}}`, seat))
		if n := sales[seat].Load(); n != 1 || !errors.Is(err, client.ErrRefused) {
			t.Fatalf("seat %d was promised to %d buyers, and buying it again gave the error %v", seat, n, err)
		}
	}
}

func buySeat(addr string, seat, buyer int32) (isSold bool, _ error) {
	browser := http.Client{Timeout: eventually.Patience, Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := browser.Post(fmt.Sprintf("http://%s/seats/%d/buyer%d", addr, seat, buyer), "", nil)
	if err != nil {
		return false, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	want := map[int]string{http.StatusOK: "seat %d is yours", http.StatusConflict: "already sold: seat %d"}[res.StatusCode]
	if want == "" || !strings.Contains(string(body), fmt.Sprintf(want, seat)) {
		return false, fmt.Errorf("seat %d: %s: %.500s", seat, res.Status, body)
	}
	return res.StatusCode == http.StatusOK, err
}
