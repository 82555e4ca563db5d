package pluginsuite

import (
	"bytes"
	"compress/flate"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A warehouse has the default snapshots. Its commands add items of a size or clear all, and return the number of items.
var warehouses = map[string]func(testing.TB) string{
	"go": func(t testing.TB) string {
		path := filepath.Join(t.TempDir(), "plugin")
		run(t, ".", "go", "build", "-o", path, "./testdata/warehouse")
		return path
	},
	"python": func(t testing.TB) string {
		return inPython.fromSource(t, `
import dataclasses, datetime, json
from diarchy.plugin import Machine, serve

@dataclasses.dataclass
class Item:
    note: str
    changed: datetime.datetime

@dataclasses.dataclass
class Warehouse(Machine):
    name = "warehouse"
    items: dict[str, Item] = dataclasses.field(default_factory=dict)

    def on_command(self, data):
        if more := json.loads(data).get("add"):
            for _ in range(more["Count"]):
                self.items[f"item {len(self.items)}"] = Item("x" * more["Size"], datetime.datetime(2030, 1, 1, tzinfo=datetime.UTC))
        else:
            self.items = {}
        return len(self.items)

serve(Warehouse)
`)
	},
	"typescript": func(t testing.TB) string {
		return inTypeScript.fromSource(t, `
import { Machine } from "diarchy/plugin";
export default class extends Machine {
  name = "warehouse";
  items = new Map();
  onCommand(data) {
    const { add } = JSON.parse(data.toString());
    if (!add) this.items = new Map();
    for (let i = 0; i < add?.Count; i++)
      this.items.set("item " + this.items.size, { note: Buffer.alloc(add.Size, "x").toString(), changed: new Date(1) });
    return this.items.size;
  }
}`)
	},
}

// The test stands in for a node: it adds items until it would reject writes. 'make bench-capacity' shows its figures.
func TestAcceptedStateFitsItsSnapshot_long_python_typescript(t *testing.T) {
	if race.Enabled {
		t.Skip("the race detector takes the container's memory")
	}
	for name, build := range warehouses {
		t.Run(name, func(t *testing.T) {
			program := build(t)
			t.Run("small items", func(t *testing.T) { fillAndSave(t, program, 3000, 10) })
			t.Run("large items", func(t *testing.T) { fillAndSave(t, program, 8, 100_000) })
		})
	}
}

func fillAndSave(t *testing.T, program string, count, size int) {
	debug.FreeOSMemory()
	enterContainer(t, "512M")
	m, opened := open(t, factory(t, program))
	pid, index := opened.Process.PID, uint64(0)
	execute := func(format string, args ...any) int {
		index++
		results := apply(t, m, fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: index, Time: 1, Data: fmt.Appendf(nil, format, args...)}}})
		items, err := strconv.Atoi(string(results[0].Value))
		check(t, err)
		return items
	}
	items := 0
	for r := memlimit.Measure(); r.Free >= r.Reserve; r = memlimit.Measure() {
		items = execute(`{"add":{"Count":%d,"Size":%d}}`, count, size)
		time.Sleep(20 * time.Millisecond) // the rate of a bulk load
	}
	full := memlimit.Anonymous(pid)

	var saved bytes.Buffer // compressed, because the test is in the container too
	var written int64
	saving := peakOf(pid, func() {
		snapshot, err := m.Snapshot(t.Context())
		check(t, err)
		defer snapshot.Release()
		w, _ := flate.NewWriter(&saved, flate.BestSpeed)
		written, err = snapshot.WriteTo(w)
		check(t, err)
		check(t, w.Close())
	})
	debug.FreeOSMemory() // as a node does near its limit
	restoring := peakOf(pid, func() {
		check(t, m.Restore(t.Context(), fsm.SnapshotInfo{Name: opened.Name, Version: opened.Version, Size: -1}, flate.NewReader(&saved)))
	})
	t.Logf("%d items, %d MiB of JSON; the process has %d MiB, %d in a snapshot, and %d in a restore", items, written>>20, full>>20, saving>>20, restoring>>20)
	if got := execute(`{"add":{"Count":0}}`); got != items || full < 80<<20 {
		t.Errorf("%d of %d items are restored, and writes were rejected at %d MiB", got, items, full>>20)
	}

	execute(`{"clear":{}}`)
	eventually.NoError(t, "a delete gives most of the room back", func() error {
		if r := memlimit.Measure(); r.Free-r.Reserve < 192<<20 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

// peakOf samples the memory of a process during some work.
func peakOf(pid int, work func()) (peak int64) {
	done := make(chan struct{})
	defer func() { done <- struct{}{} }()
	go func() {
		for {
			peak = max(peak, memlimit.Anonymous(pid))
			select {
			case <-done:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	}()
	work()
	return
}
