package operator

import (
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestOverlooked(t *testing.T) {
	group := func(edit func(n3 *pb.ReplicaStatus)) *pb.GroupStatusResponse {
		s := &pb.GroupStatusResponse{Leader: "n1"}
		for _, name := range []string{"n1", "n2", "n3"} {
			s.Replicas = append(s.Replicas, &pb.ReplicaStatus{Node: name, Name: name, Suffrage: "voter", Reachable: true, Time: int64(time.Hour), Last: 9, Commit: 9})
		}
		s.Replicas[0].Role = "leader"
		edit(s.Replicas[2])
		return s
	}
	well := group(func(*pb.ReplicaStatus) {})
	hung := group(func(r *pb.ReplicaStatus) { r.Warning = "a storage call has not returned for 3s" })
	behind := group(func(r *pb.ReplicaStatus) { r.Time, r.Last = 0, 2 })
	for i, c := range []struct {
		before, after *pb.GroupStatusResponse
		stopped, want string
	}{
		{well, well, "n2", ""},
		{hung, hung, "n2", knowsHung},
		{behind, behind, "n2", knowsBehind},
		{well, hung, "n2", ""}, // nobody could know
		{hung, hung, "n3", ""},
	} {
		if got, _ := overlooked(c.before, c.after, c.stopped, (*pb.ReplicaStatus).GetTime); got != c.want {
			t.Errorf("case %d: %q, expected %q", i, got, c.want)
		}
	}
}
