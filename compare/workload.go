package compare

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

// Distributions of keys, named as in YCSB.
const (
	Uniform = "uniform"
	Zipfian = "zipfian" // some keys are much more popular; they are scattered over the key space
	Latest  = "latest"  // the newest keys are the most popular
)

// Distributions returns the names of the distributions.
func Distributions() []string { return []string{Uniform, Zipfian, Latest} }

// A mix is one of YCSB's core workloads: the share of each kind of operation, in percent.
type mix struct {
	read, scan, insert, modify float64 // the rest are updates
	distribution               string
}

var mixes = map[string]mix{
	"a": {read: 50, distribution: Zipfian},
	"b": {read: 95, distribution: Zipfian},
	"c": {read: 100, distribution: Zipfian},
	"d": {read: 95, insert: 5, distribution: Latest},
	"e": {scan: 95, insert: 5, distribution: Zipfian},
	"f": {read: 50, modify: 50, distribution: Zipfian},
}

// WithMix applies a YCSB workload, "a" to "f".
func (w Work) WithMix(name string) (Work, error) {
	m, ok := mixes[strings.ToLower(name)]
	if !ok {
		return w, fmt.Errorf("no mix %q: expected a, b, c, d, e or f, YCSB's core workloads", name)
	}
	w.Mix, w.Distribution, w.ReadPercent = strings.ToLower(name), m.distribution, m.read+m.scan
	return w, nil
}

// check fills in defaults and returns an error for invalid values.
func (w Work) check() (Work, error) {
	if w.Mix != "" {
		var err error
		if w, err = w.WithMix(w.Mix); err != nil {
			return w, err
		}
	}
	w, err := w.withLayout()
	if err != nil {
		return w, err
	}
	_, level := levels[w.ReadLevel]
	w.Machine, w.Distribution, w.ReadLevel = cmp.Or(w.Machine, "builtin:kv"), cmp.Or(w.Distribution, Uniform), cmp.Or(w.ReadLevel, "linearizable")
	w.Nodes, w.SizeBytes, w.Keys = cmp.Or(w.Nodes, 3), cmp.Or(w.SizeBytes, 256), cmp.Or(w.Keys, 10_000)
	w.Repeats, w.RoundS = cmp.Or(w.Repeats, 3), cmp.Or(w.RoundS, 5)
	switch {
	case !slices.Contains(Distributions(), w.Distribution):
		return w, fmt.Errorf("no distribution %q: expected one of %s", w.Distribution, strings.Join(Distributions(), ", "))
	case !level:
		return w, fmt.Errorf("no consistency %q: expected linearizable, leader or stale", w.ReadLevel)
	case w.ReadPercent < 0 || w.ReadPercent > 100:
		return w, fmt.Errorf("%g percent reads: expected 0 to 100", w.ReadPercent)
	case w.SizeBytes < idBytes || w.SizeBytes > 1<<20-1<<10:
		return w, fmt.Errorf("values of %d bytes: expected %d to %d", w.SizeBytes, idBytes, 1<<20-1<<10)
	case w.Nodes < 1 || w.Keys < 1 || w.Keys > 10_000_000 || w.Repeats < 1 || w.RoundS < 0.1:
		return w, fmt.Errorf("%d nodes, %d keys, %d rounds of %g s: expected 1 or more, 1 to 10000000, 1 or more of at least 0.1 s", w.Nodes, w.Keys, w.Repeats, w.RoundS)
	}
	if !w.hasReads() {
		w.ReadLevel = ""
	}
	if w.Arrivals == Steady {
		w.Arrivals = ""
	}
	return w, w.checkConditions()
}

func (w Work) hasReads() bool { return w.ReadPercent > 0 }

// withCommands adapts the description of the work to a machine's own commands.
func (w Work) withCommands(commands [][]byte, hasQueries bool) Work {
	if len(commands) == 0 {
		return w
	}
	size := 0
	for _, c := range commands {
		size += len(c)
	}
	w.Commands, w.SizeBytes = len(commands), size/len(commands)
	if !hasQueries || w.ReadPercent == 0 || w.Mix != "" {
		w.ReadPercent, w.ReadLevel = 0, ""
	}
	w.Keys, w.Distribution, w.Mix = 0, "", ""
	return w
}

// keyspace has the keys or commands that the clients of a cluster use. All these clients share it.
type keyspace struct {
	work     Work
	mix      mix
	names    []string // names of the initial keys
	newest   atomic.Int64
	zipf     *zipf
	commands [][]byte // used instead of keys for every machine but the bundled one
	queries  [][]byte
	sent     atomic.Int64 // commands; all clients go through them together, so that few are repeated
}

func newKeyspace(w Work, commands [][]byte, queries ...[]byte) *keyspace {
	k := &keyspace{work: w, mix: mix{read: w.ReadPercent}, commands: commands, queries: queries}
	if w.Mix != "" {
		k.mix = mixes[w.Mix]
	}
	if len(commands) > 0 {
		return k
	}
	for i := range w.Keys {
		k.names = append(k.names, keyName(int64(i)))
	}
	k.newest.Store(int64(w.Keys))
	if w.Distribution != Uniform {
		k.zipf = newZipf(w.Keys)
	}
	return k
}

func keyName(i int64) string { return "key" + strconv.FormatInt(1e9+i, 10)[1:] }

func (k *keyspace) name(i int64) string {
	if i < int64(len(k.names)) {
		return k.names[i]
	}
	return keyName(i)
}

// write returns the nth of many writes, which cycle through the keys.
func (k *keyspace) write(n int64, value []byte) Op {
	if len(k.commands) > 0 {
		return Op{Kind: Command, Value: k.commands[n%int64(len(k.commands))]}
	}
	return Op{Kind: Put, Key: k.name(n % int64(k.work.Keys)), Value: value}
}

// draws chooses one client's operations.
type draws struct {
	*keyspace
	rng   *rand.Rand
	value []byte
}

func (k *keyspace) client(i int) *draws {
	d := &draws{keyspace: k, rng: rand.New(rand.NewPCG(1, uint64(i))), value: make([]byte, k.work.SizeBytes)}
	for j := range d.value { // random, so that the value does not compress
		d.value[j] = byte(d.rng.Uint32())
	}
	return d
}

// next returns the next operation. If writeBack is true, the caller then writes to the key
// that it read.
func (d *draws) next() (op Op, writeBack bool) {
	switch p := d.rng.Float64() * 100; {
	case len(d.queries) > 0 && p < d.mix.read:
		return Op{Kind: Query, Value: d.queries[d.rng.IntN(len(d.queries))], Level: d.work.ReadLevel}, false
	case len(d.commands) > 0:
		return d.write(d.sent.Add(1)-1, nil), false
	case p < d.mix.read:
		return Op{Kind: Get, Key: d.key(), Level: d.work.ReadLevel}, false
	case p < d.mix.read+d.mix.scan:
		return Op{Kind: Scan, Key: d.key(), Level: d.work.ReadLevel}, false
	case p < d.mix.read+d.mix.scan+d.mix.insert:
		return Op{Kind: Put, Key: d.name(d.newest.Add(1) - 1), Value: d.value}, false
	case p < d.mix.read+d.mix.scan+d.mix.insert+d.mix.modify:
		return Op{Kind: Get, Key: d.key(), Level: d.work.ReadLevel}, true
	}
	return Op{Kind: Put, Key: d.key(), Value: d.value}, false
}

func (d *draws) key() string {
	switch n := uint64(d.work.Keys); d.work.Distribution {
	case Zipfian:
		// Scatter the popular keys over the key space, as YCSB does.
		return d.name(int64(d.zipf.draw(d.rng) * 0x9e3779b97f4a7c15 >> 16 % n))
	case Latest:
		return d.name(d.newest.Load() - 1 - int64(d.zipf.draw(d.rng)))
	default:
		return d.name(int64(d.rng.Uint64N(n)))
	}
}

// zipf generates random numbers from 0 to n-1, small ones most often, with YCSB's
// constant. That constant is below 1, which math/rand's Zipf does not accept. The method
// is from Gray et al., "Quickly generating billion-record synthetic databases".
type zipf struct{ n, alpha, zeta, eta float64 }

const zipfConstant = 0.99

func newZipf(n int) *zipf {
	zeta, two := 0.0, 1+math.Pow(0.5, zipfConstant)
	for i := range n {
		zeta += 1 / math.Pow(float64(i+1), zipfConstant)
	}
	return &zipf{
		n: float64(n), alpha: 1 / (1 - zipfConstant), zeta: zeta,
		eta: (1 - math.Pow(2/float64(n), 1-zipfConstant)) / (1 - two/zeta),
	}
}

func (z *zipf) draw(r *rand.Rand) uint64 {
	u := r.Float64()
	switch uz := u * z.zeta; {
	case uz < 1 || z.n < 3:
		return 0
	case uz < 1+math.Pow(0.5, zipfConstant):
		return 1
	}
	return min(uint64(z.n*math.Pow(z.eta*u-z.eta+1, z.alpha)), uint64(z.n)-1)
}
