package spool

import (
	"bytes"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

type disk struct {
	mu    sync.Mutex
	files []*file
	hangs chan struct{} // nil unless it does
}

type file struct {
	bytes.Buffer
	disk *disk
}

func (d *disk) create() (File, error) {
	if d.hangs != nil {
		<-d.hangs
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files = append(d.files, &file{disk: d})
	return d.files[len(d.files)-1], nil
}

func (f *file) ReadAt(b []byte, at int64) (int, error) {
	return bytes.NewReader(f.Bytes()).ReadAt(b, at)
}

func (f *file) Remove() {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.files = slices.DeleteFunc(f.disk.files, func(other *file) bool { return other == f })
}

// Two entries fill a segment, and three segments the spool.
var limits = Limits{SegmentBytes: 20, Bytes: 66}

func add(s *Spool, first, last engine.Position) {
	for at := first; at <= last; at++ {
		s.Add(at-1, []engine.Entry{{Position: at, Data: bytes.Repeat([]byte{byte(at)}, 8)}}, service.LogPoint{Position: at})
		synctest.Wait()
	}
}

// expect checks that the spool gives just these entries, and claims to have no other.
func expect(t *testing.T, s *Spool, want ...engine.Position) {
	t.Helper()
	var got, claimed []engine.Position
	for r, end := (Run{}), s.Backlog(0, 1<<30).End.Position; r.End < end; {
		r = s.Read(r.End, r)
		for at := r.After + 1; at <= r.End; at++ {
			claimed = append(claimed, at)
		}
		for e := range r.Entries {
			if got = append(got, e.Position); !bytes.Equal(e.Data, bytes.Repeat([]byte{byte(e.Position)}, 8)) {
				t.Errorf("%+v", e)
			}
		}
	}
	if !slices.Equal(got, want) || !slices.Equal(claimed, want) {
		t.Errorf("it has %v and claims %v, expected %v", got, claimed, want)
	}
}

func TestASpoolClaimsOnlyWhatItHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{}
		s := New(service.LogPoint{}, limits, d.create)
		add(s, 1, 5)
		add(s, 2, 4) // a replay
		expect(t, s, 1, 2, 3, 4, 5)
		add(s, 6, 9)
		expect(t, s, 3, 4, 5, 6, 7, 8, 9)
		d.files[1].Bytes()[5]++
		expect(t, s, 3, 4, 7, 8, 9)
		add(s, 12, 12) // after a snapshot
		expect(t, s, 7, 8, 9, 12)
		s.Drop(15) // the leader is ahead
		add(s, 14, 16)
		expect(t, s, 16)
		if s.Drop(16); s.Backlog(16, 0).Any || len(d.files) != 0 || s.open.data != nil {
			t.Errorf("it keeps %d files and %q", len(d.files), s.open.data)
		}
	})
}

func TestADiskThatHangsCostsLittleMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hangs: make(chan struct{})}
		s := New(service.LogPoint{}, limits, d.create)
		add(s, 1, 101)
		expect(t, s, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 101)
		s.Close()
		close(d.hangs)
		if synctest.Wait(); len(d.files) != 0 {
			t.Errorf("%d files are left", len(d.files))
		}
	})
}
