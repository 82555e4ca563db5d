package compare

import (
	"math/rand/v2"
	"testing"
)

// TestDistributions: the most popular key has the same share as in YCSB, and all chosen
// keys exist.
func TestDistributions(t *testing.T) {
	const draws, keys = 100_000, 1000
	for name, c := range map[string]struct{ least, most float64 }{ // share of the most popular key
		Uniform: {0.0005, 0.002}, Zipfian: {0.11, 0.15}, Latest: {0.11, 0.15},
	} {
		w, err := Work{Keys: keys, Distribution: name}.check()
		if err != nil {
			t.Fatal(err)
		}
		k := newKeyspace(w, nil)
		there := map[string]int{}
		for _, n := range k.names {
			there[n] = 0
		}
		d := k.client(0)
		for range draws {
			there[d.key()]++
		}
		most := 0
		for _, n := range there {
			most = max(most, n)
		}
		if share := float64(most) / draws; len(there) != keys || share < c.least || share > c.most {
			t.Errorf("%s: the most popular of %d keys has a share of %g", name, len(there), share)
		}
	}
}

// TestMixes: each mix has the same shares of operations as the YCSB workload of that name.
func TestMixes(t *testing.T) {
	for name, want := range map[string]map[string]float64{
		"a": {Get: 0.5, Put: 0.5}, "b": {Get: 0.95, Put: 0.05}, "c": {Get: 1}, "d": {Get: 0.95, Put: 0.05},
		"e": {Scan: 0.95, Put: 0.05}, "f": {Get: 0.5, "get and put": 0.5},
	} {
		w, err := Work{Mix: name}.check()
		if err != nil {
			t.Fatal(err)
		}
		d, got := newKeyspace(w, nil).client(0), map[string]float64{}
		const draws = 20_000
		for range draws {
			op, writeBack := d.next()
			if writeBack {
				op.Kind += " and put"
			}
			got[op.Kind] += 1. / draws
		}
		for kind, share := range want {
			if got[kind] < share-0.02 || got[kind] > share+0.02 || len(got) != len(want) {
				t.Errorf("mix %s: %v, expected %v", name, got, want)
				break
			}
		}
	}
}

// TestZipfStaysInRange: the random numbers are in range, even with very few keys.
func TestZipfStaysInRange(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{1, 2, 3, 10} {
		for z := newZipf(n); r.IntN(1000) > 0; {
			if got := z.draw(r); got >= uint64(n) {
				t.Fatalf("%d of %d", got, n)
			}
		}
	}
}

func TestOwnCommandsAndQueries(t *testing.T) {
	commands := [][]byte{{0}, {1}, {2}}
	k := newKeyspace(Work{ReadPercent: 80, ReadLevel: "stale"}.withCommands(commands, true), commands, []byte("?"))
	clients, writes := []*draws{k.client(0), k.client(1)}, 0
	for i := range 1000 {
		switch op, _ := clients[i%2].next(); {
		case op.Kind == Command && int(op.Value[0]) == writes%3:
			writes++
		case op.Kind != Query || op.Level != "stale" || op.writes():
			t.Fatalf("after %d commands: %+v", writes, op)
		}
	}
	if writes < 150 || writes > 250 {
		t.Errorf("%d of 1000 operations are commands", writes)
	}
}
