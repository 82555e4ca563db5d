package raftengine

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// decodeAnswer must return an answer or an error for any input. An answer must stay the same
// when it is encoded and decoded again.
func FuzzAnswer(f *testing.F) {
	const seed, most = 7, 3
	for _, a := range []answer{
		{},
		{verdict: verdictLeads, running: true, end: entryID{3, 9}},
		{verdict: verdictGiven, end: entryID{3, 9}, entries: []*raft.Log{
			{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: []byte("a")},
			{Index: 2, Term: 3, Data: []byte{}, Extensions: []byte{1, 2, 3}},
		}},
	} {
		b, err := a.encode(seed)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		a, err := decodeAnswer(r, seed, most)
		if err != nil {
			return
		}
		if len(a.entries) > most {
			t.Fatalf("%d entries to a question for %d", len(a.entries), most)
		}
		again, err := a.encode(seed)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := decodeAnswer(bytes.NewReader(again), seed, most); err != nil || b.end != a.end || len(b.entries) != len(a.entries) {
			t.Errorf("%+v was decoded as %+v, %v", a, b, err)
		}
	})
}

// The answer to any question contains only entries that were asked for.
func FuzzQuestion(f *testing.F) {
	e := newEngine(&engine.Config{Self: "a"}, settings{numbering: 1})
	back, err := openStore(memoryBackend{raft.NewInmemStore()}, newStallWatch(defaultStallAfter, func() {}), e.confs)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(back.watch.stop)
	if e.store = back; e.store.append(entries(2, 5, 9)) != nil {
		f.Fatal("the log is not stored")
	}
	if e.snaps, err = openSnapshots("", e.log); err != nil {
		f.Fatal(err)
	}
	f.Add(uint64(5), uint64(7), uint64(8), uint64(2))
	f.Add(uint64(1), ^uint64(0), ^uint64(0), uint64(2))
	f.Add(uint64(0), uint64(0), uint64(9), uint64(2))
	f.Fuzz(func(t *testing.T, first, last, index, term uint64) {
		q := question{first, last, entryID{term, index}}
		a := e.answerTo(q)
		if len(a.entries) > 0 && (!matches(a.entries, q) || a.verdict != verdictGiven) {
			t.Errorf("answer %+v to question %+v", a, q)
		}
	})
}

// If checkBolt accepts a file, bbolt can read it without crashing the process.
func FuzzBoltFile(f *testing.F) {
	small := filepath.Join(f.TempDir(), "small")
	b, err := openBolt(small, false)
	if err != nil {
		f.Fatal(err)
	}
	for _, err := range []error{b.StoreLogs(entries(1, 1, 3)), b.SetUint64(keyCurrentTerm, 4), b.Close()} {
		if err != nil {
			f.Fatal(err)
		}
	}
	whole, err := os.ReadFile(small)
	if err != nil {
		f.Fatal(err)
	}
	page := os.Getpagesize()
	f.Add(uint32(0), uint32(0), byte(0), uint16(0))
	for at := range len(whole) / page { // damages the header and first elements of each kind of page
		for _, off := range []int{8, 10, 12, 17, 21, 25, 29} {
			f.Add(uint32(at*page+off), uint32(0), byte(1), uint16(0))
		}
	}
	path := filepath.Join(f.TempDir(), "damaged")
	f.Fuzz(func(t *testing.T, at, also uint32, flip byte, cut uint16) {
		b := bytes.Clone(whole)
		b[int(at)%len(b)] ^= flip
		b[int(also)%len(b)] ^= flip
		if err := os.WriteFile(path, b[:len(b)-min(len(b), int(cut))], 0o600); err != nil {
			t.Fatal(err)
		}
		if checkBolt(path) != nil {
			return
		}
		var store backend
		if catchPanic(func() (err error) { store, err = openBolt(path, false); return err }) != nil {
			return
		}
		defer func() { _ = catchPanic(store.Close) }()
		_ = catchPanic(func() error {
			var l raft.Log
			for i := range uint64(5) {
				_ = store.GetLog(i, &l)
			}
			_, err := store.GetUint64(keyCurrentTerm)
			return err
		})
	})
}

// decodeValues must return values or an error for any input. The values must stay the same when
// they are encoded and decoded again.
func FuzzValues(f *testing.F) {
	f.Add([]byte{})
	f.Add(encodeValues(map[string][]byte{"CurrentTerm": {1, 2}, "": {}, "x": nil}))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		values, err := decodeValues(b)
		if err != nil {
			return
		}
		again, err := decodeValues(encodeValues(values))
		if err != nil || !maps.EqualFunc(values, again, bytes.Equal) {
			t.Errorf("%v was decoded as %v, %v", values, again, err)
		}
	})
}
