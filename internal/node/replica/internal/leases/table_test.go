package leases

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestLeasesEndLateButNeverEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ls Table
		s := opened(time.Minute)
		expires := func(term uint64) bool { ids, _, _ := ls.Expire(term, retry); return len(ids) > 0 }
		ls.Add(s)
		if time.Sleep(time.Hour); expires(1) {
			t.Error("a new leader has counted the time in which another led")
		}
		if time.Sleep(time.Minute); !expires(1) || expires(1) {
			t.Error("the end is not proposed once")
		}
		if ls.Extend(1, s.ID, 0); ls.Confirm(s.ID, 0) == nil {
			t.Error("a keep-alive is confirmed although the end may be in the log")
		}
		if time.Sleep(retry); !expires(1) {
			t.Error("the end is not proposed again")
		}
		if ls.Extend(3, s.ID, 0); ls.Confirm(s.ID, 0) == nil {
			t.Error("a keep-alive is confirmed although the end may still be proposed in the new term")
		}
		if time.Sleep(queuedAtMost); ls.Confirm(s.ID, 0) != nil || expires(3) {
			t.Error("an end that was lost with its term counts")
		}
	})
}

func opened(timeout time.Duration) *sessions.Session {
	table, id := sessions.New(service.Limits{}.WithDefaults()), service.SessionID{1}
	_, _ = table.Open(id, service.SessionOptions{Timeout: timeout}) // an empty table refuses nothing
	return table.Find(id)
}

const retry = time.Second

const timeout = 10 * time.Second

var id, ann = service.SessionID{1}, service.OwnerOf("ann")

// withLease runs a test in a bubble, in which ann's session has a lease of term 1.
func withLease(t *testing.T, test func(*testing.T, *Table)) {
	synctest.Test(t, func(t *testing.T) {
		known := sessions.New(service.Limits{}.WithDefaults())
		if _, err := known.Open(id, service.SessionOptions{Owner: ann, Timeout: timeout}); err != nil {
			t.Fatal(err)
		}
		var ls Table
		ls.Replace(known)
		ls.Expire(1, retry)
		test(t, &ls)
	})
}

func expiresAfter(ls *Table, d time.Duration, term uint64) bool {
	time.Sleep(d)
	expired, _, _ := ls.Expire(term, retry)
	return len(expired) > 0
}

func TestOnlyItsOwnerKeepsASessionAlive(t *testing.T) {
	for sender, ends := range map[service.Owner]bool{ann: false, service.OwnerOf("bob"): true} {
		withLease(t, func(t *testing.T, ls *Table) {
			time.Sleep(timeout / 2)
			ls.Extend(1, id, sender)
			if err := ls.Confirm(id, sender); (err != nil) != ends || expiresAfter(ls, timeout/2, 1) != ends {
				t.Errorf("the session should end: %v; the keep-alive gets %v", ends, err)
			}
		})
	}
}

func TestWhichEntriesMayEndALease(t *testing.T) {
	for body, want := range map[[19]byte]engine.Position{
		{byte(codec.ControlSessions), 17, byte(codec.ControlOpenSession), 1}: 0, {byte(codec.ControlSessions), 17, byte(codec.ControlCloseSession), 1}: 7,
		{byte(codec.ControlTick)}: 0, {byte(codec.ControlCloseSession), 2}: 0, {byte(codec.ControlCloseSession), 1}: 7, {byte(codec.ControlRestore)}: 7, {200}: 7,
	} {
		withLease(t, func(t *testing.T, ls *Table) {
			ls.NoteCommitted([]engine.Entry{{Position: 7, Kind: engine.KindControl, Data: codec.AppendEntry(nil, 0, 0, 0, &service.Command{Data: body[:]}, false)}})
			if got := ls.SettledAt(id); got != want {
				t.Errorf("after %v it is settled at %d", body[:2], got)
			}
		})
	}
}
