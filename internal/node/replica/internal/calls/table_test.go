package calls

import (
	"bytes"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

var ann = service.OwnerOf("ann")

// withCalls returns a table in which ann's session 1 has the open calls 1 and 2, and her session 2 the call 3.
func withCalls(t testing.TB) *Table {
	table, known := New(), sessions.New(service.Limits{}.WithDefaults())
	for i, id := range []service.SessionID{{1}, {1}, {2}} {
		if _, err := known.Open(id, service.SessionOptions{Owner: ann}); err != nil {
			t.Fatal(err)
		}
		table.Begin(uint64(i+1), 0, known.Find(id))
	}
	return table
}

// how tells how a call has ended, to a client of a replica that has executed three commands.
func how(table *Table, session byte, owner service.Owner, number uint64) service.CallEnding {
	ends := table.Find(&service.Calls{Session: service.SessionID{session}, Owner: owner, Numbers: []uint64{number}}, service.Token{Number: 3}, nil)
	return append(ends, service.CallEnd{})[0].How
}

func TestTheFirstEndCountsAndOnlyItsCallerSeesIt(t *testing.T) {
	table, decoded := withCalls(t), New()
	table.Answer(1, End{How: service.Answered})
	table.GiveUp(service.SessionID{1}, 3, End{How: service.GivenUp}) // of another session
	table.EndSession(service.SessionID{1}, End{How: service.SessionEnded})
	if err := decoded.Replace(table.Encode()); err != nil {
		t.Fatal(err)
	}
	for _, table := range []*Table{table, decoded} {
		got := []service.CallEnding{
			how(table, 1, ann, 1), how(table, 1, ann, 2), how(table, 2, ann, 3), how(table, 1, ann, 4), how(table, 2, ann, 1), how(table, 1, service.OwnerOf("bob"), 1),
		}
		if want := []service.CallEnding{service.Answered, service.SessionEnded, 0, 0, service.Unknown, service.Unknown}; !slices.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	}
}

func TestNothingIsLeftBehind(t *testing.T) {
	table, woken := withCalls(t), make(chan struct{}, 1)
	q := &service.Calls{Session: service.SessionID{1}, Numbers: []uint64{1, 2}}
	table.Find(q, service.Token{Number: 3}, woken)
	table.EndSession(q.Session, End{How: service.SessionEnded})
	table.Leave(q, woken)
	table.EndAll(End{How: service.Unknown, Time: int64(KeptFor) + 1})
	if len(woken) != 1 || len(table.byNumber) != 1 || len(table.open)+len(table.waiters) > 0 {
		t.Errorf("%d signals, and %+v", len(woken), table)
	}
}

func TestDamagedBytesChangeNothing(t *testing.T) {
	table := withCalls(t)
	b := table.Encode()
	for n := 1; n < len(b); n++ {
		if table.Replace(b[:n]) == nil || !table.IsOpen(3) {
			t.Errorf("%d of %d bytes are taken", n, len(b))
		}
	}
}

func FuzzCallsInASnapshot(f *testing.F) {
	table := withCalls(f)
	table.Answer(1, End{How: service.Answered, Value: []byte("v")})
	f.Add(table.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		first, second := New(), New()
		if first.Replace(b) == nil && (second.Replace(first.Encode()) != nil || !bytes.Equal(first.Encode(), second.Encode())) {
			t.Error("the calls change from snapshot to snapshot")
		}
	})
}
