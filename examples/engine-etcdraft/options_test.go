package etcdraft

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// TestBadInput checks that unsupported options are refused before anything starts.
func TestBadInput(t *testing.T) {
	for _, c := range []struct {
		durability string
		options    map[string]string
		want       string
	}{
		{"memory", nil, `use "disk"`},
		{"", map[string]string{"trailing": "1"}, "it has segment_bytes, trailing_logs"},
		{"disk", map[string]string{"trailing_logs": "many"}, "expected a whole number"},
		{"disk", map[string]string{"trailing_logs": "-1"}, "expected a whole number"},
	} {
		if err := Check(c.durability, c.options); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q %v: %v, want %q", c.durability, c.options, err, c.want)
		}
	}
	if err := Check("disk", options); err != nil {
		t.Error(err)
	}
	three := []engine.Member{{ID: "a"}, {ID: "b"}, {ID: "c"}}
	for want, c := range map[string]engine.Config{
		"needs a directory":     {Self: "a", Bootstrap: three},
		"with this node":        {Self: "d", Bootstrap: three, Dir: t.TempDir()},
		"with a voter":          {Self: "a", Bootstrap: []engine.Member{{ID: "a", Suffrage: engine.Learner}}, Dir: t.TempDir()},
		"have the same raft ID": {Self: "a", Bootstrap: append(three, three[0]), Dir: t.TempDir()},
	} {
		if _, err := Driver().New(context.Background(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", c, err, want)
		}
	}
}

func TestEqualTimeoutsOfANodeWork(t *testing.T) {
	s, err := settingsOf(&engine.Config{Heartbeat: time.Second, Election: time.Second})
	if err != nil || s.heartbeat != 200*time.Millisecond || s.electionTick != 5 {
		t.Errorf("%+v, %v", s, err)
	}
}
