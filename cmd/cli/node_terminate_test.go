//go:build unix

package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func TestCommandsOfARollout(t *testing.T) {
	addresses := strings.NewReplacer("WELL", judged{health: clusterOf(2, 0)}.serve(t), "ILL", judged{health: clusterOf(2, 2)}.serve(t),
		"NEW", judged{}.serve(t))
	token := write(t, t.TempDir()+"/token", "right")
	for _, c := range []struct {
		line string
		code int
		text string
	}{
		{"can-terminate n1 --addr WELL", 0, "n1 may be terminated"},
		{"can-terminate n1 --addr ILL", 1, "group g000: it would lose its quorum"},
		{"can-terminate n9 --addr WELL", 1, "does not list the node"},
		{"can-terminate n1 --addr NEW", 1, "do not terminate n1"},
		{"can-terminate --addr WELL", 2, "needs NODE"},
		{"can-terminate n1 --reserve 0 --addr WELL", 2, "expected 1s to"},
		{"can-terminate n1 --release --wait --addr WELL", 2, "takes neither"},
		{"drain --self --shrink --addr WELL", 2, "takes no --shrink"},
		{"drain --self n1 --addr WELL", 2, "either NODE or --self"},
		{"drain --self --addr WELL,ILL", 2, "about one node"},
		{"refill n1 --addr WELL", 0, "no replica is left"},
		{"refill n9 --addr WELL", 1, "no such node"},
	} {
		expectExit(t, c.code, c.text, append(strings.Fields("node "+addresses.Replace(c.line)), "--token-file", token)...)
	}
}

func (judged) ReserveTermination(context.Context, string, time.Duration) ([]string, error) {
	return nil, nil
}

func (judged) ReleaseTermination(context.Context, string) error { return nil }

func TestReservationsAreReportedAsTheyAre(t *testing.T) {
	h := clusterOf(2, 0)
	h.Nodes[0].ReservedFor = 10 * time.Minute
	addr, token := judged{health: h}.serve(t), write(t, t.TempDir()+"/token", "right")
	for line, want := range map[string]string{
		"status":                              "termination reserved for 10m0s",
		"node can-terminate n1 --reserve 3s":  "its earlier reservation stays",
		"node can-terminate n1 --reserve 20m": "within 20m0s",
		"node can-terminate n1 --release":     "released the reservation of n1",
		"node can-terminate n2 --release":     "n2 had no reservation",
	} {
		expectExit(t, 0, want, append(strings.Fields(line), "--addr", addr, "--token-file", token)...)
	}
}

func TestWarningAboutTheStateOfARevert(t *testing.T) {
	for holders, want := range map[string]string{
		"n1 n2 n3": "", "n2": "", "n1 n3": "copy n3:/kept into", "n1": "n1 has the last copy", "n1 down": "n1 has the last copy",
	} {
		replicas := []*pb.ReplicaStatus{{Name: "new", Reachable: true}}
		for name := range strings.FieldsSeq(holders) {
			replicas = append(replicas, &pb.ReplicaStatus{Name: name, Reachable: name != "down", Machine: &pb.MachineStatus{Kept: &pb.KeptStatus{File: "/kept"}}})
		}
		if got := lostRevert("shop", replicas, "n1"); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("with copies on %s: %q", holders, got)
		}
	}
}

// The addresses are only compared; nothing connects to them.
func TestSelfIsOnThisServer(t *testing.T) {
	for addr, isOwn := range map[string]bool{"127.0.0.1:7960": true, "[::1]:7960": true, "203.0.113.7:7960": false} {
		if err := checkOwnAddress(t.Context(), addr); (err == nil) != isOwn {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

func TestLostReplicas(t *testing.T) {
	var h service.ClusterHealth
	for _, r := range []lostReplica{{"a", "n1~ab"}, {"b", "n1"}, {"c", "n10~cd"}, {"system", "n1~ab"}} {
		h.Groups = append(h.Groups, service.GroupSummary{Name: r.group, Replicas: []service.ReplicaSummary{{Name: r.node}}})
	}
	if got := fmt.Sprint(lostReplicas(h, "n1")); got != "[{system n1~ab} {a n1~ab}]" {
		t.Error(got)
	}
}
