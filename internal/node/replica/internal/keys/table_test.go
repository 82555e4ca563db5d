package keys

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func record(owner service.Owner, n int, now int64, size int) *Record {
	c := service.Command{Key: service.IdempotencyKey{Name: fmt.Sprint(n), Owner: owner}}
	return &Record{Key: codec.KeyOf(&c), Number: uint64(n), Time: now, Result: Result{Outcome: Outcome(n % 2), Value: bytes.Repeat([]byte{byte(n)}, size)}}
}

func loaded(t *testing.T, l service.Limits, pieces [][]byte, now int64) *Table {
	t.Helper()
	table := New(l)
	if err := table.Restore(pieces, now); err != nil {
		t.Fatal(err)
	}
	return table
}

func TestTableAgreesWithAMap(t *testing.T) {
	limits, random := service.Limits{KeySeconds: 3}, rand.New(rand.NewPCG(1, 2))
	table, model, now := New(limits), map[codec.KeyID]*Record{}, int64(0)
	table.base = math.MaxUint32 - 2*blockRecords + 1
	var captured [][]byte
	var capturedModel map[codec.KeyID]*Record
	for step := 1; step < 40_000; step++ {
		now += random.Int64N(int64(2 * time.Millisecond))
		switch step % 12_000 {
		case 7000:
			captured, capturedModel = table.Capture(), maps.Clone(model)
		case 8000:
			table, model = loaded(t, limits, captured, now), capturedModel
		case 0:
			now += int64(time.Minute)
		}
		table.Expire(now)
		r := record(service.Owner(random.IntN(3)), random.IntN(3000), now, random.IntN(60))
		got, found := table.Find(r.ID)
		want := model[r.ID]
		if isKept := want != nil && now < want.Time+int64(limits.KeyRetention()); found != isKept || found && fmt.Sprint(got) != fmt.Sprint(*want) {
			t.Fatalf("step %d: found %v: %+v, want %+v", step, found, got, want)
		}
		if !found {
			table.Add(r)
			model[r.ID] = r
		}
		if err := table.Verify(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOnlyTheOldestLongResultsAreDropped_extended(t *testing.T) {
	table, sizes := New(service.Limits{}), []int{shortBytes, ResultBytesMax + 1}
	for range budgetMin/ResultBytesMax + 1 {
		sizes = append(sizes, ResultBytesMax)
	}
	for n, size := range sizes {
		table.Add(record(0, n, 0, size))
	}
	for n, isDropped := range map[int]bool{0: false, 1: true, 2: true, 3: true, 30: false, len(sizes) - 1: false} {
		want := record(0, n, 0, sizes[n])
		if got, _ := table.Find(want.ID); got.IsDropped != isDropped || got.Outcome != want.Outcome || bytes.Equal(got.Value, want.Value) == isDropped {
			t.Errorf("result %d: dropped %v, outcome %d, %d bytes", n, got.IsDropped, got.Outcome, len(got.Value))
		}
	}
	if err := table.Verify(); err != nil || table.weight > budgetMin {
		t.Error(err, table.weight)
	}
}

func TestEachOwnerLeavesRoomForOthers(t *testing.T) {
	table := New(service.Limits{Keys: 1000})
	for _, c := range []struct {
		owner service.Owner
		total int
	}{{7, 900}, {8, 990}, {0, 1000}, {9, 1000}} {
		for n := 0; table.HasRoom(c.owner); n++ {
			table.Add(record(c.owner, n, 0, 0))
		}
		if count, percent := table.Usage(); count != c.total || percent != 100 {
			t.Errorf("after owner %d: %d keys, %d%%", c.owner, count, percent)
		}
	}
}

func TestKeysFromTheFutureExpireInTime(t *testing.T) {
	table := New(service.Limits{})
	table.Add(record(0, 1, 1<<60, 0))
	if at := loaded(t, service.Limits{}, table.Capture(), 5).NextExpiry(); at != 5+int64(time.Hour) {
		t.Error(at)
	}
}

func TestOutageRevivesNoKeyAndChangesNoCapture(t *testing.T) {
	const hour, day = int64(time.Hour), int64(24 * time.Hour)
	table := New(service.Limits{})
	table.Add(record(0, 1, 0, 0))
	table.Add(record(0, 2, hour, 0))
	captured := table.Capture()
	table.SkipOutage(hour, day)
	table.Expire(day)
	if after, before := table.NextExpiry(), loaded(t, service.Limits{}, captured, day).NextExpiry(); after != day+hour*9/10 || before != hour {
		t.Error(time.Duration(after), time.Duration(before))
	}
}

func TestCaptureLacksExpiredResults(t *testing.T) {
	table, old, young := New(service.Limits{KeySeconds: 2}), record(0, 'x', 0, 20), record(0, 'y', int64(time.Second), 20)
	table.Add(old)
	table.Add(young)
	table.Expire(int64(2 * time.Second))
	if b := bytes.Join(table.Capture(), nil); bytes.Contains(b, old.Value) || !bytes.Contains(b, young.Value) {
		t.Errorf("got %q", b)
	}
}

func FuzzLoad(f *testing.F) {
	table := New(service.Limits{})
	table.Add(record(1, 1, 1, 40))
	table.Add(record(2, 2, 2, 4))
	p := table.Capture()
	f.Add(p[0], p[1], p[2])
	f.Add(p[0], p[1][:60], p[2][:5])
	f.Fuzz(func(t *testing.T, expired, heads, results []byte) {
		table := New(service.Limits{})
		if table.Load([][]byte{expired, heads, results}) == nil {
			table.Expire(int64(time.Hour) + 1)
			if err := table.Verify(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// BenchmarkMillionKeys times a capture, and measures the memory after every key has been replaced four times.
func BenchmarkMillionKeys(b *testing.B) {
	const count = 1_000_000
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	before, table := heap(), New(service.Limits{})
	for n := range 5 * count {
		now := int64(n) * int64(time.Hour/count)
		table.Expire(now)
		table.Add(record(0, n, now, 0))
	}
	perKey := (heap() - before) / count
	for b.Loop() {
		table.Capture()
	}
	b.ReportMetric(perKey, "B/key")
}
