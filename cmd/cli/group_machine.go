package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

// machineRow describes the state machine of one replica.
type machineRow struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	// PID, SHA256 and Started are set only for a plugin process.
	PID     int64     `json:"pid,omitempty"`
	SHA256  string    `json:"sha256,omitempty"`
	Started time.Time `json:"started,omitzero"`
	Backlog int64     `json:"backlog"`
	// Lost and LostAt say why and when the previous machine process was lost.
	Lost   string    `json:"lost,omitempty"`
	LostAt time.Time `json:"lost_at,omitzero"`
	// Exception and ExceptionAt are of the newest exception that a plugin has reported.
	Exception   string    `json:"exception,omitempty"`
	ExceptionAt time.Time `json:"exception_at,omitzero"`
	// Halted describes the command that crashes the machine, if the machine is halted.
	Halted *haltedRow `json:"halted,omitempty"`
	// SnapshotFailure is set while the machine cannot write its state.
	SnapshotFailure *service.SnapshotFailure `json:"snapshot_failure,omitempty"`
	// Timers is set while some fail or are overdue.
	Timers service.TimerStatus `json:"timers,omitzero"`
}

type haltedRow struct {
	Number uint64 `json:"number"`
	Tick   bool   `json:"tick,omitempty"` // the machine crashes on the tick before the command, not on the command
	Bytes  int64  `json:"bytes"`
	File   string `json:"file,omitempty"`
	Cause  string `json:"cause"`

	Restore bool `json:"restore,omitempty"` // what comes before the command is a restore
}

func machineRowOf(m *pb.MachineStatus) machineRow {
	row := machineRow{
		Name: m.GetName(), Version: m.GetVersion(), PID: m.GetPid(), SHA256: m.GetSha256(), Started: timeOf(m.GetStarted()),
		Backlog: m.GetBacklog(), Lost: m.GetLost(), LostAt: timeOf(m.GetLostAt()), Exception: m.GetException(), ExceptionAt: timeOf(m.GetExceptionAt()),
	}
	if h := m.GetHalted(); h != nil {
		row.Halted = &haltedRow{h.GetNumber(), h.GetTick(), h.GetBytes(), h.GetFile(), h.GetCause(), h.GetRestore()}
	}
	if t := m.GetTimers(); t != nil {
		row.Timers = service.TimerStatus{Failing: t.GetFailing(), Failure: t.GetFailure(), Lag: time.Duration(t.GetLag())}
	}
	if f := m.GetSnapshotFailure(); f != nil {
		row.SnapshotFailure = &service.SnapshotFailure{Cause: f.GetCause(), Tries: int(f.GetTries()), Since: timeOf(f.GetSince()), Fatal: f.GetFatal()}
	}
	return row
}

// timeOf returns the zero time for 0.
func timeOf(nano int64) time.Time {
	if nano == 0 {
		return time.Time{}
	}
	return time.Unix(0, nano)
}

// printMachines prints one line for the machine of each reachable replica.
func printMachines(w io.Writer, replicas []replicaRow) error {
	rows := [][]string{}
	notes := ""
	for _, r := range replicas {
		if !r.Reachable {
			continue
		}
		m, pid, up := r.Details, "-", "-"
		if m.PID != 0 {
			pid, up = fmt.Sprint(m.PID), age(time.Since(m.Started))
		}
		rows = append(rows, []string{
			r.Node, orDash(r.Machine), orDash(m.Version), pid, orDash(shortSum(m.SHA256)), up,
			fmt.Sprint(r.Restarts), fmt.Sprint(r.Number), fmt.Sprint(m.Backlog),
		})
		if m.Lost != "" && r.Machine != "down" && r.Machine != "halted" { // for a machine that is down or halted, the loss is already printed as a problem
			notes += fmt.Sprintf("\nthe state machine on %s was restarted %s ago: %s\n", r.Node, age(time.Since(m.LostAt)), display.Cell(m.Lost))
		}
		if !strings.Contains(m.Lost, m.Exception) {
			notes += fmt.Sprintf("\nthe state machine on %s threw %s ago: %s\n", r.Node, age(time.Since(m.ExceptionAt)), display.Cell(m.Exception))
		}
		if c := r.Capture; c.For != "" {
			notes += fmt.Sprintf("\nthe capture slot on %s has been held for %s, for %s\n", r.Node, age(c.Lasted), display.Cell(c.For))
		}
	}
	fmt.Fprintln(w)
	if err := writeTable(w, []string{"NODE", "MACHINE", "VERSION", "PID", "SHA256", "UPTIME", "RESTARTS", "NUMBER", "BACKLOG"}, rows); err != nil {
		return err
	}
	_, err := io.WriteString(w, notes)
	return err
}

// shortSum shortens a checksum to a length that still distinguishes versions.
func shortSum(sum string) string { return sum[:min(12, len(sum))] }
