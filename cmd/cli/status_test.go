package cli

import (
	"bytes"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

// If the list of problems has the long error of a replica, the table of replicas shortens it. The
// table is sorted by node name. Each command that the group skipped is listed once.
func TestStatusText(t *testing.T) {
	long := "it dies on command 2, " + strings.Repeat("and says so at length, ", 5)
	a := &pb.GroupStatusResponse{Problems: []string{"the machine of replica n2 is halted: " + long}, Replicas: []*pb.ReplicaStatus{
		{Name: "n3", Reachable: true, Error: "told here alone: " + long, Skipped: []uint64{7, 9}},
		{Name: "n2", Reachable: true, Error: long, Skipped: []uint64{7}},
	}}
	var out bytes.Buffer
	cmd := &cobra.Command{}
	cmd.Flags().String("output", "table", "")
	cmd.SetOut(&out)
	if err := printStatus(cmd, a, func(id string) string { return id }); err != nil {
		t.Fatal(err)
	}
	text := out.String()
	if strings.Count(text, long) != 2 || strings.Index(text, "\nn2 ") > strings.Index(text, "\nn3 ") || !strings.Contains(text, "state machine: 7 9\n") {
		t.Errorf("the status is\n%s", text)
	}
}

func TestLongProblemKeepsItsAdvice(t *testing.T) {
	const cause, advice = "replica n2 has stopped: ", "; 'diarchy group replace orders n2 n2' gives them up for a new copy from the others"
	var out bytes.Buffer
	printProblems(&out, []service.Problem{{Name: "stopped", Text: cause + strings.Repeat("a line of a stack\n", 1000) + advice}})
	if text := out.String(); !strings.Contains(text, cause) || !strings.Contains(text, advice) || len(text) > 1000 {
		t.Errorf("the problem is\n%s", text)
	}
}
