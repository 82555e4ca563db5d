package planted

import (
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// asked counts calls for the fault "outlives". It is a global variable, so it keeps its value
// when the machine is closed.
var (
	asked   int
	askedMu sync.Mutex
)

// The map "around" has functions whose results depend on the process or the computer. The
// command 'where' calls one of them by its name.
var around = map[string]func(fsm.Entry) string{
	"clock":      func(e fsm.Entry) string { return strconv.FormatBool(time.Since(e.When()) > time.Minute) },
	"local time": func(e fsm.Entry) string { return time.Unix(0, e.Time).Format(time.RFC1123Z) },
	"language":   func(fsm.Entry) string { return os.Getenv("LANG") },
	"user":       func(fsm.Entry) string { return os.Getenv("USER") },
	"REGION":     func(fsm.Entry) string { return os.Getenv("REGION") },
	"processors": func(fsm.Entry) string { return strconv.Itoa(runtime.NumCPU()) },
	"directory": func(fsm.Entry) string {
		dir, _ := os.Getwd()
		return dir
	},
	"host": func(fsm.Entry) string {
		name, _ := os.Hostname()
		return name
	},
	"network": func(fsm.Entry) string {
		addresses, _ := net.InterfaceAddrs()
		return strconv.FormatBool(len(addresses) > 0)
	},
	"file": func(fsm.Entry) string {
		_, err := os.Stat("/etc/passwd")
		return strconv.FormatBool(err == nil)
	},
}

// Around returns the names of all functions in the map "around". The machine with the fault
// [Surroundings] accepts such a name as WHAT in the command 'where KEY WHAT'.
func Around() []string { return slices.Sorted(maps.Keys(around)) }

// outside returns the answer to the command 'where'. The answer is always "here", unless the
// machine has one of the faults below.
func (m *machine) outside(e fsm.Entry, what string) string {
	switch m.fault {
	case Surroundings:
		if look := around[what]; look != nil {
			return look(e)
		}
	case "expires":
		return around["clock"](e)
	case "leftover":
		path := filepath.Join(os.TempDir(), "planted-leftover")
		b, _ := os.ReadFile(path)
		_ = os.WriteFile(path, append(b, '.'), 0o600)
		return strconv.Itoa(len(b))
	case "outlives":
		askedMu.Lock()
		defer askedMu.Unlock()
		asked++
		return strconv.Itoa(asked)
	}
	return "here"
}
