package journal_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// benchDir is the directory of the benchmarks. JOURNAL_BENCH_DIR selects another disk.
func benchDir(b *testing.B) string {
	if dir := os.Getenv("JOURNAL_BENCH_DIR"); dir != "" {
		dir, err := os.MkdirTemp(dir, "journal")
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { os.RemoveAll(dir) })
		return dir
	}
	return b.TempDir()
}

// newDiskOwner returns an owner with a journal on a real disk, with segments of normal
// size.
func newDiskOwner(b *testing.B) *owner {
	o := newOwner(b, storage.OS)
	o.conf.Dir, o.conf.SegmentBytes = filepath.Join(benchDir(b), "r"), 0
	return o
}

// BenchmarkAppend writes batches one after the other, each durable before the next. For
// comparison, "bare" writes the same bytes without a journal. Compare results of the
// same run only.
func BenchmarkAppend(b *testing.B) {
	for _, n := range []int{1, 64, 512} {
		b.Run(fmt.Sprintf("bare/%d", n), func(b *testing.B) { benchRaw(b, n*256) })
		b.Run(fmt.Sprintf("journal/%d", n), func(b *testing.B) { appendEach(b, n*256) })
	}
}

func benchRaw(b *testing.B, size int) {
	f, err := storage.OS.OpenFile(filepath.Join(benchDir(b), "f"), os.O_RDWR|os.O_CREATE)
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	const room = 64 << 20
	if err := f.Preallocate(room); err != nil {
		b.Fatal(err)
	}
	if err := f.Sync(); err != nil {
		b.Fatal(err)
	}
	data := make([]byte, (size+200+4095)/4096*4096)
	bufs := [][]byte{data}
	off := int64(0)
	for b.Loop() {
		if off+int64(len(data)) > room {
			off = 0
		}
		if _, err := f.WritevAt(bufs, off); err != nil {
			b.Fatal(err)
		}
		if err := f.Sync(); err != nil {
			b.Fatal(err)
		}
		off += int64(len(data))
	}
}

func appendEach(b *testing.B, size int) {
	durable := make(chan vsr.Ticket, 1)
	o := newDiskOwner(b)
	o.conf.BatchBytesMax = 1 << 20
	o.conf.Durable = func(t vsr.Ticket) { durable <- t }
	o.format().open()
	c := newChain()
	body := make([]byte, size)
	ws := []vsr.Write{c.write(1, body)}
	write := func() {
		o.ticket++
		ws[0].Ticket = o.ticket
		if ws[0].Entry.Op = vsr.Op(o.ticket); o.ticket%512 == 0 {
			o.ticket++
			o.j.Append([]vsr.Write{{Kind: vsr.WriteTrim, Op: ws[0].Entry.Op, Ticket: o.ticket}}) // remove old entries, as a replica does after a snapshot
			<-durable
			o.ticket++
			ws[0].Ticket = o.ticket
		}
		o.j.Append(ws)
		<-durable
	}
	write()
	b.ReportAllocs()
	for b.Loop() {
		write()
	}
	b.StopTimer()
	o.close()
}

// BenchmarkOpen opens a log of a million small entries.
func BenchmarkOpen(b *testing.B) {
	o := newDiskOwner(b)
	o.format().open()
	c := newChain()
	for range 1000 {
		o.append(c.run(1000, 256)...)
	}
	o.store(c.run(1, 1)...)
	o.close()
	for b.Loop() {
		found := o.open()
		if len(found.State.Slots) != 1_000_001 {
			b.Fatalf("found %d entries", len(found.State.Slots))
		}
		b.ReportMetric(found.Report.Took.Seconds(), "s/open")
		o.close()
	}
}

// BenchmarkFill reads the bodies of many consecutive entries at a time, as for a
// replica that catches up.
func BenchmarkFill(b *testing.B) {
	o := newDiskOwner(b)
	o.format().open()
	c := newChain()
	ws := c.run(20_000, 256)
	o.store(ws...)
	es := make([]vsr.Entry, 256)
	at := 0
	b.ReportAllocs()
	for b.Loop() {
		for i := range es {
			es[i] = vsr.Entry{Header: ws[at].Entry.Header}
			at = (at + 1) % len(ws)
		}
		if n, err := o.j.Fill(es); n != len(es) {
			b.Fatal(n, err)
		}
	}
	b.ReportMetric(float64(len(es))*float64(b.N)/b.Elapsed().Seconds(), "entries/s")
	o.close()
}
