package fsm_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

type person struct {
	Owner   string
	Balance int
	Notes   []string
	Since   time.Time
}

func people() map[string]person {
	return map[string]person{"b": {"Bea", 2, []string{"x"}, time.Time{}}, "a": {Owner: "Ann"}, "c": {"Cy", -1, nil, time.Time{}}}
}

// formats has a pair of functions for each format: write a snapshot, read it again.
var formats = map[string]struct {
	write func(map[string]person) (fsm.Snapshot, error)
	read  func(io.Reader) (map[string]person, error)
}{
	"JSON": {func(m map[string]person) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m) }, fsm.RestoreJSON[map[string]person]},
	"gob":  {func(m map[string]person) (fsm.Snapshot, error) { return fsm.SnapshotGob(m) }, fsm.RestoreGob[map[string]person]},
	"pairs": {func(m map[string]person) (fsm.Snapshot, error) {
		return fsm.SnapshotPairs(fsm.Sorted(maps.Clone(m))), nil
	}, func(r io.Reader) (map[string]person, error) {
		m := map[string]person{}
		return m, fsm.RestorePairs(r, func(k string, v person) error { m[k] = v; return nil })
	}},
}

func written(t *testing.T, s fsm.Snapshot) []byte {
	t.Helper()
	defer s.Release()
	var b bytes.Buffer
	if n, err := s.WriteTo(&b); err != nil || n != int64(b.Len()) {
		t.Fatalf("WriteTo said %d, %v and wrote %d bytes", n, err, b.Len())
	}
	return b.Bytes()
}

func TestSnapshotDoesNotFollowLaterChanges(t *testing.T) {
	for name, f := range formats {
		state := people()
		s, err := f.write(state)
		if err != nil {
			t.Fatal(err)
		}
		delete(state, "a")
		got, err := f.read(bytes.NewReader(written(t, s)))
		if err != nil || !reflect.DeepEqual(got, people()) {
			t.Errorf("%s: read %v, %v", name, got, err)
		}
	}
}

func TestLargeSnapshotHasTheBytesOfItsCapture(t *testing.T) {
	// Long collections, which are encoded later, alternate with texts that end at many places of a chunk.
	var state []any
	for n := range 40 {
		state = append(state, strings.Repeat("x", n*n*50), slices.Repeat([]int{n}, 200))
	}
	want, _ := json.Marshal(state)
	s, err := fsm.SnapshotJSON(state)
	if err != nil {
		t.Fatal(err)
	}
	clear(state[len(state)-1].([]int))
	if got := written(t, s); !bytes.Equal(got, want) {
		t.Errorf("it has %d bytes, and differs from the %d of json.Marshal", len(got), len(want))
	}
}

func TestRestoreRejectsDamagedSnapshots(t *testing.T) {
	for name, f := range formats {
		s, err := f.write(people())
		if err != nil {
			t.Fatal(err)
		}
		whole := written(t, s)
		broken := errors.New("the disk is gone")
		for what, r := range map[string]io.Reader{
			"cut short": bytes.NewReader(whole[:len(whole)-3]), "too long": strings.NewReader(string(whole) + "{"),
			"unreadable": io.MultiReader(bytes.NewReader(whole), iotest.ErrReader(broken)),
		} {
			if got, err := f.read(r); err == nil || what == "unreadable" && !errors.Is(err, broken) {
				t.Errorf("%s, %s: %v, %v", name, what, got, err)
			}
		}
		if got, err := f.read(strings.NewReader("")); name != "pairs" && err == nil {
			t.Errorf("%s of nothing: %v", name, got)
		}
	}
	if _, err := fsm.SnapshotJSON(make(chan int)); err == nil {
		t.Error("a channel was captured")
	}
}

func TestSnapshotPairsReturnsWriteErrors(t *testing.T) {
	endless := func(yield func(int, int) bool) {
		for yield(1, 1) {
		}
	}
	s := fsm.SnapshotPairs(iter.Seq2[int, int](endless))
	if _, err := s.WriteTo(failing{}); err == nil {
		t.Error("no error")
	}
}

type failing struct{}

func (failing) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

func TestStateTooDeepToRestoreIsNotSaved(t *testing.T) {
	type link struct {
		Text string
		Next *link
	}
	var list *link
	for range 10_000 {
		list = &link{`{"[\`, list}
	}
	s, err := fsm.SnapshotJSON(list)
	if err != nil {
		t.Fatal(err)
	}
	var saved bytes.Buffer
	if _, err := s.WriteTo(&saved); err != nil {
		t.Fatal(err)
	}
	if _, err := fsm.RestoreJSON[link](&saved); err != nil {
		t.Errorf("the deepest state: %v", err)
	}
	if _, err := fsm.SnapshotJSON(make([]link, 10_001)); err != nil {
		t.Errorf("a wide state: %v", err)
	}
	if _, err := fsm.SnapshotJSON(link{Next: list}); !errors.Is(err, fsm.ErrUnsavable) {
		t.Errorf("one level more: %v", err)
	}
	if _, err := fsm.SnapshotPairs(maps.All(map[int]*link{1: list})).WriteTo(io.Discard); err == nil {
		t.Error("a pair with one level more was written")
	}
}

func TestSnapshotKeepsStringsAndDecodedTimes(t *testing.T) {
	for _, offset := range []string{"+00:00", "+05:30"} {
		p, err := fsm.StrictJSON[person]([]byte(`{"Owner":"Café","Since":"2030-01-05T09:00:00` + offset + `"}`))
		if err != nil {
			t.Fatal(err)
		}
		p.Owner = p.Owner[:4]
		for name, f := range formats {
			s, err := f.write(map[string]person{p.Owner: p})
			if err != nil {
				t.Fatal(err)
			}
			all, err := f.read(bytes.NewReader(written(t, s)))
			if got := all[p.Owner]; got.Owner != p.Owner || got.Since != p.Since {
				t.Errorf("%s, %s: %#v, %v", name, offset, all, err)
			}
		}
	}
}

func TestTimesAsKeysSurviveGob(t *testing.T) {
	type slot struct{ At time.Time }
	for _, offset := range []string{"Z", "+00:00", "+01:00", "+05:30"} {
		key, err := fsm.StrictJSON[slot]([]byte(`{"At":"2027-01-05T10:00:00` + offset + `"}`))
		if err != nil {
			t.Fatal(err)
		}
		var saved bytes.Buffer
		snapshot, err := fsm.SnapshotGob(map[slot]bool{key: true})
		if err == nil {
			_, err = snapshot.WriteTo(&saved)
		}
		if err != nil {
			t.Fatal(err)
		}
		if sold, err := fsm.RestoreGob[map[slot]bool](&saved); err != nil || !sold[key] || len(sold) != 1 {
			t.Errorf("%s: %v, %v", offset, sold, err)
		}
	}
}
