package repair

import (
	"bytes"
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

// decodeAnswer must return an answer or an error for any input. An answer must stay the same
// when it is encoded and decoded again.
func FuzzAnswer(f *testing.F) {
	const seed, most = 7, 3
	for _, a := range []answer{
		{},
		{verdict: verdictLeads, running: true, end: entryID{Term: 3, Index: 9}},
		{verdict: verdictGiven, end: entryID{Term: 3, Index: 9}, entries: []*raft.Log{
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

// fiveEntries is a log with the entries 5 to 9 of term 2.
type fiveEntries struct{ Log }

func (fiveEntries) End() entryID { return entryID{Term: 2, Index: 9} }

func (fiveEntries) Read(index uint64, into *raft.Log) error {
	if index < 5 || index > 9 {
		return raft.ErrLogNotFound
	}
	*into = raft.Log{Term: 2, Index: index}
	return nil
}

type notRunning struct{ Replica }

func (notRunning) RunsRaft() bool { return false }

// The answer to any question contains only entries that were asked for.
func FuzzQuestion(f *testing.F) {
	h := &Healer{Config: Config{Replica: notRunning{}, Log: fiveEntries{}, Snapshots: new(snapstore.Store)}}
	f.Add(uint64(5), uint64(7), uint64(8), uint64(2))
	f.Add(uint64(1), ^uint64(0), ^uint64(0), uint64(2))
	f.Add(uint64(0), uint64(0), uint64(9), uint64(2))
	f.Fuzz(func(t *testing.T, first, last, index, term uint64) {
		q := question{first, last, entryID{Term: term, Index: index}}
		a := h.answerTo(q)
		if len(a.entries) > 0 && (!matches(a.entries, q) || a.verdict != verdictGiven) {
			t.Errorf("answer %+v to question %+v", a, q)
		}
	})
}
