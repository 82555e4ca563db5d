// Command suspects is analysed by a test and never run. Each line that could make
// replicas differ ends with a comment that names the cause. All other lines are safe.
package main

import (
	"encoding/json"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

var total int

type machine struct {
	prices map[string]float64
	rate   float64
	asked  int
	sold   map[string]int
}

func (m *machine) Snapshot() any { return m.saved() }

func (m *machine) saved() any { return []any{m.prices, m.rate} }

func (m *machine) sell(name string) {
	m.prices[name]++
	m.rate = 2
	m.asked++      // state that no snapshot has
	m.sold[name]++ // state that no snapshot has
}

// whole is a machine whose snapshot contains all of it.
type whole struct{ sold int }

func (w *whole) Snapshot() any { return saved(w) }

func saved(state any) any { return state }

func (w *whole) sell() { w.sold++ }

// indexed loses fields that its Snapshot seems to have, and computes one that Snapshot lacks.
type indexed struct {
	state struct {
		Names []string
		last  string
		Count int `json:"-"`
	}
	known map[string]bool
	calls int
}

func (x *indexed) Snapshot() ([]byte, error) { return json.Marshal(x.state) }

func (x *indexed) Restore() {
	x.known, x.calls = map[string]bool{}, 0
	for _, name := range x.state.Names {
		x.known[name] = true
	}
}

func (x *indexed) Add(name string) {
	x.state.Names = append(x.state.Names, name)
	x.known[name] = true
	x.state.last = name // state that no snapshot has
	x.state.Count++     // state that no snapshot has
	x.calls++           // state that no snapshot has
}

func (m *machine) apply(at int64, seed uint64) any {
	now := time.Now()                              // the clock
	old := time.Since(now) > time.Second           // the clock
	local := time.Unix(0, at).Format(time.RFC3339) // the time zone
	utc := time.Unix(0, at).UTC().Format(time.RFC3339)
	later := time.Unix(0, at).After(time.UnixMilli(at))
	zone := now.In(time.Local)            // the time zone
	host, _ := os.Hostname()              // the host's name
	region := os.Getenv("REGION")         // the environment
	dir, _ := os.Getwd()                  // the working directory
	text, _ := os.ReadFile("limits.json") // files of the host
	addresses, _ := net.InterfaceAddrs()  // the network
	lot := rand.IntN(6)                   // chance
	drawn := rand.New(rand.NewPCG(seed, 0)).IntN(6)
	for name := range m.prices { // chance
		lot += len(name)
	}
	for _, name := range slices.Sorted(maps.Keys(m.prices)) {
		lot += len(name)
	}
	names := slices.Collect(maps.Keys(m.prices)) // chance
	workers := runtime.NumCPU()                  // the number of processors
	total++                                      // state that no snapshot has
	sum := m.rate*2 + m.prices["a"]              // floating point
	sum += float64(m.rate*m.rate) + math.Sqrt(2) + 2*3.5
	sum -= m.rate * m.rate // floating point
	return []any{old, local, utc, later, zone, host, region, dir, text, addresses, lot, drawn, names, workers, sum, strings.ToUpper(host)}
}

func main() {
	m, w := &machine{}, &whole{}
	m.sell("")
	w.sell()
	m.Snapshot()
	w.Snapshot()
	m.apply(time.Now().UnixNano(), 1)
}
