package cli

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestStatusShowsEachMachinesProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // where no time passes between the status and its text
		status := statusRowOf(&pb.GroupStatusResponse{Replicas: []*pb.ReplicaStatus{
			{Name: "n1", Reachable: true, Number: 41, CaptureFor: "a backup", CaptureLasted: int64(time.Minute), Machine: &pb.MachineStatus{
				State: "running", Version: "1.2.0", Pid: 4711, Sha256: strings.Repeat("0a", 32), Started: time.Now().Add(-time.Hour).UnixNano(),
				Restarts: 2, Backlog: 17, Lost: "signal: killed", LostAt: time.Now().Add(-time.Hour).UnixNano(),
			}},
			{Name: "n2", Reachable: true, Machine: &pb.MachineStatus{State: "down", Lost: "exit status 3", LostAt: 1}},
			{Name: "n3"},
		}}, func(id string) string { return id })
		var out bytes.Buffer
		if err := printMachines(&out, status.Replicas); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			`n1 +running +1\.2\.0 +4711 +0a0a0a0a0a0a +1h0m0s +2 +41 +17`, `n2 +down +- +- +- +-`, `on n1 was restarted 1h0m0s ago: signal: killed`,
			`capture slot on n1 has been held for 1m0s, for a backup`,
		} {
			if !regexp.MustCompile(want).Match(out.Bytes()) {
				t.Errorf("%q is not in\n%s", want, &out)
			}
		}
		if text := out.String(); strings.Contains(text, "n3") || strings.Contains(text, "slot on n2") || strings.Contains(text, "exit status 3") {
			t.Errorf("too much is said:\n%s", text)
		}
	})
}

func TestMachinesTextBeginsNoLineOfTheStatus(t *testing.T) {
	const text = "ValueError: a\nproblem: made up"
	status := &pb.GroupStatusResponse{Problems: []string{text}, Replicas: []*pb.ReplicaStatus{
		{Name: "n1", Reachable: true, Machine: &pb.MachineStatus{State: "running", Lost: text, LostAt: 1}},
	}}
	var out bytes.Buffer
	cmd := new(cobra.Command)
	cmd.SetOut(&out)
	if err := printStatus(cmd, status, func(id string) string { return id }); err != nil {
		t.Fatal(err)
	}
	if strings.Count(out.String(), `a\nproblem: made up`) != 2 {
		t.Error(&out)
	}
}

func TestSkippedTickIsNotCalledACommand(t *testing.T) {
	for tick, want := range map[bool]string{false: "command 3,", true: "the tick before command 3;"} {
		s := &pb.GroupStatusResponse{Replicas: []*pb.ReplicaStatus{{}, {Machine: &pb.MachineStatus{Halted: &pb.HaltedCommand{Number: 3, Tick: tick}}}}}
		if got := culpritText(s, 3); !strings.HasPrefix(got, want) {
			t.Errorf("tick %v: %s", tick, got)
		}
	}
}
