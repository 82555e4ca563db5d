package journal_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func TestWrittenEntriesAreFound(t *testing.T) {
	o, _ := formatted(t)
	found := o.open()
	if found.Boot != 1 || len(found.State.Slots) != 0 || found.State.Unplaced {
		t.Fatalf("a fresh directory holds %+v", found)
	}
	c := newChain()
	ws := c.run(200, 300)
	o.store(ws[:1]...)
	o.store(ws[1:100]...)
	o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(5)})
	o.store(ws[100:]...)
	check := func() {
		t.Helper()
		for _, w := range ws {
			b, err := o.j.Body(w.Entry.Op, w.Entry.Checksum)
			if err != nil || !bytes.Equal(b, w.Entry.Body) {
				t.Fatalf("op %d: %v", w.Entry.Op, err)
			}
		}
	}
	check()
	o.close()
	found = o.open()
	if found.Boot != 2 || found.State.Record.View != 5 {
		t.Fatalf("found boot %d, record %+v", found.Boot, found.State.Record)
	}
	var want []int
	for i := range ws {
		want = append(want, i+1)
	}
	if got := ops(&found.State); !slices.Equal(got, want) {
		t.Fatalf("found ops %v", got)
	}
	if found.Report.Torn+found.Report.Strays+found.Report.Damaged > 0 {
		t.Fatalf("report %+v", found.Report)
	}
	check()
	var es []vsr.Entry
	for _, w := range ws {
		es = append(es, vsr.Entry{Header: w.Entry.Header})
	}
	if n, err := o.j.Fill(es); n != len(es) || err != nil {
		t.Fatalf("filled %d: %v", n, err)
	}
	for i := range es {
		if !bytes.Equal(es[i].Body, ws[i].Entry.Body) {
			t.Fatalf("op %d is filled with something else", i+1)
		}
	}
	o.close()
}
