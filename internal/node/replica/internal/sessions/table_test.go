package sessions

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"pgregory.net/rapid"
)

var ann, bob = service.OwnerOf("ann"), service.OwnerOf("bob")

var smallLimits = service.Limits{Sessions: 5, SessionWindow: 4, SessionResultBytes: 30}.WithDefaults()

// modelSession is a session in the model of the table. The model keeps them in the order of their use.
type modelSession struct {
	ID       service.SessionID
	owner    service.Owner
	executed map[uint64]bool
}

type tableModel []*modelSession

// use returns a session, or nil. If the sender may use it, it becomes the newest.
func (m *tableModel) use(id service.SessionID, sender service.Owner) (s *modelSession, allowed bool) {
	i := slices.IndexFunc(*m, func(s *modelSession) bool { return s.ID == id })
	if i < 0 {
		return nil, false
	}
	if s = (*m)[i]; s.owner != 0 && sender != 0 && s.owner != sender {
		return s, false
	}
	*m = append(slices.Delete(*m, i, i+1), s)
	return s, true
}

func (m *tableModel) add(id service.SessionID, owner service.Owner) {
	if len(*m) == smallLimits.Sessions {
		count, loser := map[service.Owner]int{}, owner
		for _, s := range *m {
			count[s.owner]++
		}
		for _, o := range slices.Sorted(maps.Keys(count)) {
			if count[o] > count[loser] {
				loser = o
			}
		}
		i := slices.IndexFunc(*m, func(s *modelSession) bool { return s.owner == loser })
		*m = slices.Delete(*m, i, i+1)
	}
	*m = append(*m, &modelSession{id, owner, map[uint64]bool{}})
}

// The model remembers every executed command. While a session exists, the table must not
// execute the same sequence number twice, and must serve only its owner. A decoded table must
// behave like the original.
func TestSessionTableAgainstAModel_extended(t *testing.T) {
	owners := []service.Owner{0, ann, ann, bob, service.OwnerOf("cat")}
	rapid.Check(t, func(t *rapid.T) {
		table, model := New(smallLimits), tableModel{}
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			id, sender := service.SessionID{rapid.Byte().Draw(t, "id")%9 + 1}, rapid.SampledFrom(owners).Draw(t, "sender")
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1, 2:
				s, allowed := model.use(id, sender)
				if s == nil {
					model.add(id, sender)
				}
				if _, err := table.Open(id, service.SessionOptions{Ordered: id[0] == 1, Owner: sender}); (err == nil) != (s == nil || allowed) {
					t.Fatal(err)
				}
			case 3:
				s, allowed := model.use(id, sender)
				if allowed {
					model = model[:len(model)-1]
				}
				if _, err := table.Close(id, sender); (err == nil) != (s == nil || allowed) {
					t.Fatal(err)
				}
			case 4:
				table = decodedCopy(t, table)
			default:
				admitAgainst(t, &model, table, service.Session{
					ID: id, Seq: rapid.Uint64Range(0, 12).Draw(t, "seq"), AckedBelow: rapid.Uint64Range(0, 12).Draw(t, "acked"), Owner: sender,
				})
			}
			checkTable(t, table)
			for _, s := range model {
				if got := table.byID[s.ID]; got == nil || got.holding.owner != s.owner || len(table.byID) != len(model) {
					t.Fatalf("session %d is %+v, expected one of owner %d", s.ID[0], got, s.owner)
				}
			}
		}
	})
}

func decodedCopy(t *rapid.T, table *Table) *Table {
	again := New(smallLimits)
	if err := again.Decode(table.Append(nil, 1<<20, true), 0); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(again.Append(nil, 1<<20, true), table.Append(nil, 1<<20, true)) {
		t.Fatal("the decoded table differs")
	}
	return again
}

func admitAgainst(t *rapid.T, model *tableModel, table *Table, c service.Session) {
	want, allowed := model.use(c.ID, c.Owner)
	before := table.Append(nil, 1<<20, true)
	s, v, err := table.Admit(c, 1)
	switch {
	case (v == Refused) != (err != nil), allowed == errors.Is(err, engine.ErrSessionExpired):
		t.Fatal(v, err)
	case !allowed && !bytes.Equal(before, table.Append(nil, 1<<20, true)):
		t.Fatal("a stranger has changed the table")
	case v == Execute && want.executed[c.Seq]:
		t.Fatalf("%+v is executed twice", c)
	case v == Duplicate && !want.executed[c.Seq]:
		t.Fatalf("%+v is reported as a duplicate, but was never executed", c)
	case v == Execute:
		want.executed[c.Seq] = true
		table.Keep(s, c.Seq, int64(c.Seq), make([]byte, rapid.IntRange(0, 40).Draw(t, "result")), "")
	}
}

// checkTable checks the invariants of Table.
func checkTable(t *rapid.T, table *Table) {
	if len(table.byID) > table.limit {
		t.Fatalf("%d sessions", len(table.byID))
	}
	n := 0
	for _, h := range table.owners.byOwner {
		for s := h.oldest; s != nil; s = s.after {
			n++
		}
		if h.count == 0 || table.owners.heap[h.rank] != h {
			t.Fatalf("%+v is empty, or not in the heap", h)
		}
	}
	for _, s := range table.byID {
		kept := 0
		for i, r := range s.records {
			if r.seq < s.acked || r.seq >= s.acked+uint64(table.window) || i > 0 && s.records[i-1].seq >= r.seq {
				t.Fatalf("records %+v with acked %d", s.records, s.acked)
			}
			kept += r.bytes()
		}
		if kept != s.resultBytes || kept > table.resultMax {
			t.Fatalf("%d bytes kept, counted %d", kept, s.resultBytes)
		}
	}
	if n != len(table.byID) {
		t.Fatalf("%d in the list, %d in the map", n, len(table.byID))
	}
}

func FuzzSessionTable(f *testing.F) {
	table := New(smallLimits)
	_, _ = table.Open(service.SessionID{1}, service.SessionOptions{Owner: ann})
	s, _, _ := table.Admit(service.Session{ID: service.SessionID{1}, Seq: 1}, 1)
	table.Keep(s, 1, 7, []byte("x"), "y")
	f.Add(table.Append(nil, 1<<20, true))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		table := New(smallLimits)
		if table.Decode(b, 0) == nil && len(b) > 1 {
			again := New(smallLimits)
			if err := again.Decode(table.Append(nil, 1<<20, true), 0); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A leader that knows of no level with owners does not say who sent a command.
func TestCommandWithoutASenderDoesNotReachAnOwnedSession(t *testing.T) {
	table := New(smallLimits)
	c := service.Command{Session: service.Session{ID: service.SessionID{1}, Seq: 1, Owner: bob}}
	var h codec.Header
	_, err := codec.DecodeEntry(codec.AppendEntry(nil, 1, 2, 3, &c, false), &h)
	if _, refusal := table.Open(c.Session.ID, service.SessionOptions{Owner: ann}); errors.Join(err, refusal) != nil {
		t.Fatal(err)
	}
	if _, v, err := table.Admit(h.Session, 1); v != Refused || !errors.Is(err, engine.ErrBusy) {
		t.Fatal(v, err)
	}
}

// BenchmarkSessionCommand is what a command in a session costs outside the engine and the machine.
func BenchmarkSessionCommand(b *testing.B) {
	for name, withOwner := range map[string]bool{"without owner": false, "with owner": true} {
		b.Run(name, func(b *testing.B) {
			table, owner := New(service.Limits{}.WithDefaults()), ann*service.Owner(codec.BoolByte(withOwner))
			for i := range byte(8) {
				_, _ = table.Open(service.SessionID{i + 1}, service.SessionOptions{Owner: owner})
			}
			var h codec.Header
			room := make([]byte, 0, 100)
			for i := uint64(8); b.Loop(); i++ {
				c := service.Command{Session: service.Session{ID: service.SessionID{byte(i%8) + 1}, Seq: i / 8, AckedBelow: i / 8, Owner: owner}}
				_, _ = codec.DecodeEntry(codec.AppendEntry(room[:0:codec.EncodedBytes(&c, withOwner)], 1, 2, 3, &c, withOwner), &h)
				if _, _, err := table.Admit(h.Session, i); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
