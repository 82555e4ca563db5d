package sessions

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestSessionsTogetherKeepLimitedResults(t *testing.T) {
	for short, room := range map[bool]int{false: keptBytes, true: keptStep} {
		table := New(service.Limits{}.WithDefaults())
		long := make([]byte, table.resultMax)
		execute := func(n int, result []byte) *Session {
			id := service.SessionID{byte(n), byte(n >> 8)}
			if _, err := table.Open(id, service.SessionOptions{}); err != nil {
				t.Fatal(err)
			}
			s, _, _ := table.Admit(service.Session{ID: id, Seq: 1}, uint64(n))
			if table.Keep(s, 1, 7, result, "") {
				table.DropResults(short)
			}
			return s
		}
		modest := execute(1, []byte("short"))
		for n := range (room + 3*keptStep) / len(long) {
			execute(2+n, long)
		}
		kept := 0
		for _, s := range table.byID {
			kept += s.resultBytes
		}
		if kept < room-len(long) || kept > room+keptStep || !modest.records[0].kept {
			t.Errorf("short of memory: %v; %d bytes are kept, want about %d; the short result is kept: %v", short, kept, room, modest.records[0].kept)
		}
	}
}
