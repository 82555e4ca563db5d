package suite

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// renewalsMachine stores and emits the numbers from 1 on. Between two commands a timer does, so all those events have one command's number.
const renewalsMachine = `from datetime import timedelta
from diarchy.plugin import SqlMachine, command, serve

class Orders(SqlMachine):
    name = "orders"
    version = "1"
    migrations = ("create table paid (id integer primary key) strict",)

    @command
    def pay(self, renews: bool) -> None:
        self.emit("paid/x", self.db.execute("insert into paid values (null)").lastrowid)
        if renews:
            self.timers.set("renewal", timedelta(milliseconds=20), None)
        else:
            self.timers.cancel("renewal")

    def on_timer(self, key: str, value: None) -> None:
        self.pay(True)

if __name__ == "__main__":
    serve(Orders)
`

// TestSinkIsAddedToAGroupWithData_long_python runs the recipe of docs/developing/consumers.md as printed.
func TestSinkIsAddedToAGroupWithData_long_python(t *testing.T) {
	pythonCommand(t)
	for _, tool := range []string{"jq", "sqlite3", "ssh-keygen"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			r := &reporting{fleet: newFleet(t, binary, engine)}
			r.startOrders(engine, renewalsMachine)
			r.must("propose", "orders", `{"pay":{"renews":true}}`)
			r.shell(printedBlock(t, "sh copy.sh"))
			copied, err := strconv.Atoi(r.shell("sqlite3 orders.db 'select count(*) from paid'"))
			check(t, err)
			eventually.True(t, "a timer fires after the backup", func() bool { return r.rows() > copied })
			r.shell(printedBlock(t, "sh skip.sh"))
			r.must("propose", "orders", `{"pay":{"renews":false}}`)

			var want []int
			for id, last := copied+1, r.rows(); id <= last; id++ {
				want = append(want, id)
			}
			equal(t, mark.Unsafe+"the events after the backup's rows", fmt.Sprint(r.drain()), fmt.Sprint(want))
		})
	}
}

func (r *reporting) clientEnv() []string {
	return []string{"DIARCHY_ADDR=" + strings.Join(r.addresses(), ","), "DIARCHY_CA_FILE=client/ca.pem", "DIARCHY_TOKEN_FILE=client/token"}
}

// shell runs commands as an operator, and returns their output.
func (r *reporting) shell(commands string) string {
	cmd := r.script("set -e\n" + commands)
	cmd.Env = append(append(dev.PlainEnvironment(), r.clientEnv()...), "PATH="+filepath.Dir(r.cli)+":"+os.Getenv("PATH"))
	out, err := cmd.Output()
	check(r.t, err)
	return strings.TrimSpace(string(out))
}

func (r *reporting) rows() int {
	words := strings.Fields(r.shell("diarchy group select orders 'select count(*) from paid'"))
	n, err := strconv.Atoi(words[len(words)-1])
	check(r.t, err)
	return n
}

// drain runs the consumer until its backlog is empty, and returns the data of its events.
func (r *reporting) drain() (data []int) {
	log, err := os.Create(r.dir + "/events")
	check(r.t, err)
	defer log.Close()
	_, err = r.tree.Start(dev.Spec{Name: "sink", Path: r.cli, Args: []string{"consumer", "run", "orders", "reporting"}, Dir: r.dir, Env: r.clientEnv(), Log: log})
	check(r.t, err)
	r.until(`"events": 0,`, "consumer", "list", "orders", "-o", "json")
	for line := range strings.Lines(r.read("events")) {
		var event struct{ Data int }
		if json.Unmarshal([]byte(line), &event) == nil { // or else it is a warning
			data = append(data, event.Data)
		}
	}
	return data
}
