package replica

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"pgregory.net/rapid"
)

var ann, bob = service.OwnerOf("ann"), service.OwnerOf("bob")

var smallLimits = service.Limits{Sessions: 5, SessionWindow: 4, SessionResultBytes: 30}.WithDefaults()

// modelSession is a session in the model of the table. The model keeps them in the order of their use.
type modelSession struct {
	id       service.SessionID
	owner    service.Owner
	executed map[uint64]bool
}

type tableModel []*modelSession

// use returns a session, or nil. If the sender may use it, it becomes the newest.
func (m *tableModel) use(id service.SessionID, sender service.Owner) (s *modelSession, allowed bool) {
	i := slices.IndexFunc(*m, func(s *modelSession) bool { return s.id == id })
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
func TestSessionTableAgainstAModel(t *testing.T) {
	owners := []service.Owner{0, ann, ann, bob, service.OwnerOf("cat")}
	rapid.Check(t, func(t *rapid.T) {
		table, model := newSessionTable(smallLimits), tableModel{}
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			id, sender := service.SessionID{rapid.Byte().Draw(t, "id")%9 + 1}, rapid.SampledFrom(owners).Draw(t, "sender")
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1, 2:
				s, allowed := model.use(id, sender)
				if s == nil {
					model.add(id, sender)
				}
				if _, err := table.open(id, service.SessionOptions{Ordered: id[0] == 1, Owner: sender}); (err == nil) != (s == nil || allowed) {
					t.Fatal(err)
				}
			case 3:
				s, allowed := model.use(id, sender)
				if allowed {
					model = model[:len(model)-1]
				}
				if _, err := table.close(id, sender); (err == nil) != (s == nil || allowed) {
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
				if got := table.byID[s.id]; got == nil || got.holding.owner != s.owner || len(table.byID) != len(model) {
					t.Fatalf("session %d is %+v, expected one of owner %d", s.id[0], got, s.owner)
				}
			}
		}
	})
}

func decodedCopy(t *rapid.T, table *sessionTable) *sessionTable {
	again := newSessionTable(smallLimits)
	rest, err := again.readFrom(table.appendTo(nil, 1<<20))
	if err != nil || len(rest) != 0 {
		t.Fatal(err, rest)
	}
	if !bytes.Equal(again.appendTo(nil, 1<<20), table.appendTo(nil, 1<<20)) {
		t.Fatal("the decoded table differs")
	}
	return again
}

func admitAgainst(t *rapid.T, model *tableModel, table *sessionTable, c service.Session) {
	want, allowed := model.use(c.ID, c.Owner)
	before := table.appendTo(nil, 1<<20)
	s, v, err := table.admit(c, 1)
	switch {
	case (v == refused) != (err != nil), allowed == errors.Is(err, engine.ErrSessionExpired):
		t.Fatal(v, err)
	case !allowed && !bytes.Equal(before, table.appendTo(nil, 1<<20)):
		t.Fatal("a stranger has changed the table")
	case v == execute && want.executed[c.Seq]:
		t.Fatalf("%+v is executed twice", c)
	case v == duplicate && !want.executed[c.Seq]:
		t.Fatalf("%+v is reported as a duplicate, but was never executed", c)
	case v == execute:
		want.executed[c.Seq] = true
		s.keep(c.Seq, make([]byte, rapid.IntRange(0, 40).Draw(t, "result")), "", table.resultMax)
	}
}

// checkTable checks the invariants of sessionTable.
func checkTable(t *rapid.T, table *sessionTable) {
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
	table := newSessionTable(smallLimits)
	_, _ = table.open(service.SessionID{1}, service.SessionOptions{Owner: ann})
	s, _, _ := table.admit(service.Session{ID: service.SessionID{1}, Seq: 1}, 1)
	s.keep(1, []byte("x"), "y", 30)
	f.Add(table.appendTo(nil, 1<<20))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		table := newSessionTable(smallLimits)
		rest, err := table.readFrom(b)
		if err == nil && len(rest) == 0 && len(b) > 1 {
			again := newSessionTable(smallLimits)
			if _, err := again.readFrom(table.appendTo(nil, 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzPayload(f *testing.F) {
	var b bytes.Buffer
	w := payloadWriter{ctx: f.Context(), machine: sumSnapshot{sum: 7}, info: payloadInfo{number: 3, machineName: "sum"}}
	if _, err := w.WriteTo(&b); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add([]byte(payloadMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < 1<<16 {
			_ = checkPayload(bytes.NewReader(b), io.Discard) // it must return and not panic
		}
	})
}
