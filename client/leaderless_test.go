package client

import (
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// A subscriber gives up after a series of failures, but not after two with a healthy time between
// them.
func TestLeaderlessTimeBeginsAnew(t *testing.T) {
	var tr try
	start := time.Now()
	for _, c := range []struct {
		at   time.Duration
		e    Error
		want time.Duration
	}{
		{0, Error{Code: pb.CodeNoQuorum}, 0},
		{time.Second, Error{Code: pb.CodeUnavailable}, 0},
		{2 * time.Second, Error{Code: pb.CodeNotLeader, Leader: "n1"}, 0},
		{3 * time.Second, Error{Code: pb.CodeNotLeader}, 3 * time.Second},
		{6 * time.Second, Error{Code: pb.CodeDeadline}, 6 * time.Second},
		{time.Hour, Error{Code: pb.CodeNoQuorum}, 0},
	} {
		if got := tr.noteLeaderless(&c.e, start.Add(c.at)); got != c.want {
			t.Errorf("%s after %s: %s, expected %s", c.e.Code, c.at, got, c.want)
		}
	}
}
