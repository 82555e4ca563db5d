//go:build unix

package suite

//test:norace its tests start processes, which the race detector does not watch

import (
	"context"
	"flag"
	"log"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/plugins/sdk"
	"github.com/diarchy/diarchy/sdks/python"
)

var otherDriver = flag.String("driver", "", "the command of a driver, for TestDriver")

// The test's program is also Go's driver, and a plugin.
func TestMain(m *testing.M) {
	switch flag.Parse(); flag.Arg(0) {
	case "driver":
		if err := driveGo(); err != nil {
			log.Fatal(err)
		}
	case "desk":
		machine, _ := desk.New(context.Background())
		sdk.Serve(machine)
	default:
		m.Run()
	}
}

func goCommand() []string { return []string{os.Args[0], "driver"} }

// The blocking client runs the one for asyncio, so its driver tests both.
func pythonCommand(t testing.TB) []string { return pythonCommandIn(t, "../python") }

// pythonCommandIn runs the driver of the package in a directory.
func pythonCommandIn(t testing.TB, dir string) []string {
	interpreter, err := python.Interpreter(t.Context())
	if err != nil && os.Getenv("DIARCHY_PYTHON") == "" {
		t.Skip(err)
	}
	check(t, err)
	return []string{"env", "PYTHONPATH=" + dir + "/src", interpreter, "-B", dir + "/tests/driver.py"}
}

func TestGo_long(t *testing.T)                  { run(t, goCommand(), "vsr", "raft") }
func TestPython_python(t *testing.T)            { run(t, pythonCommand(t), "vsr") }
func TestPythonOnRaft_long_python(t *testing.T) { run(t, pythonCommand(t), "raft") }

func TestDriver(t *testing.T) {
	if *otherDriver == "" {
		t.Skip("needs -driver")
	}
	run(t, strings.Fields(*otherDriver), "vsr", "raft")
}
