package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/spf13/cobra"
)

// lastSteps is how many steps a replay prints without --trace.
const lastSteps = 5

// A replayPrinter prints a replay. With -o json it prints one object a line: the steps, and then the summary.
type replayPrinter struct {
	cmd     *cobra.Command
	trace   bool
	last    []replay.Step
	group   string
	program string
	summary replaySummary
}

type replaySummary struct {
	Number   uint64           `json:"number"`
	Time     string           `json:"time"`
	Commands int              `json:"commands"`
	Ticks    int              `json:"ticks"`
	Agreed   uint64           `json:"agreed,omitempty"`
	Differs  uint64           `json:"differs,omitempty"`
	Fault    string           `json:"fault,omitempty"`
	Queries  []map[string]any `json:"queries,omitempty"`
	Script   string           `json:"script,omitempty"`
	Backup   string           `json:"backup,omitempty"`
}

// say prints a line for people.
func (p *replayPrinter) say(format string, args ...any) {
	if !jsonOutput(p.cmd) {
		fmt.Fprintf(p.cmd.OutOrStdout(), format+"\n", args...)
	}
}

func (p *replayPrinter) printLine(v any) {
	e := json.NewEncoder(p.cmd.OutOrStdout())
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // there is nowhere left to report a write error
}

func (p *replayPrinter) introduce(file, program string, x *replica.Export, opened fsm.Opened) {
	p.group, p.program = x.Group, program
	p.say("%s: group %s %s", file, x.Group, reachText(x.Export.AfterNumber, x.Export.AfterTime, x.Number, x.Export.Time, x.Export.Unexecuted))
	ran := strings.Join(x.Machines, ", then ")
	if x.MachineVersion != "" {
		ran += fmt.Sprintf(", at last in version %q", x.MachineVersion)
	}
	p.say("The group ran %s. The replay begins with version %q.\n", ran, opened.Version)
}

func (p *replayPrinter) step(s replay.Step) {
	switch s.Kind {
	case script.Command:
		p.summary.Commands++
	case script.Tick:
		p.summary.Ticks++
	}
	if p.trace {
		p.printStep(s)
	} else {
		p.last = append(p.last[max(0, len(p.last)-lastSteps+1):], s)
	}
}

func (p *replayPrinter) printStep(s replay.Step) {
	switch {
	case jsonOutput(p.cmd):
		p.printLine(map[string]any{"step": stepFields(s)})
	case s.Note != "":
		p.say("%s  %s", replay.Time(s.Time), s.Note)
	default:
		parts := []string{s.Step.String()}
		if s.Caller.Name != "" {
			parts[0] += fmt.Sprintf(" (%q)", s.Caller.Name)
		}
		if s.Result != nil {
			parts = append(parts, script.ShownResult(s.Step, *s.Result)...)
		}
		p.say("%s  %s", replay.Time(s.Time), strings.Join(parts, ", "))
	}
}

func stepFields(s replay.Step) map[string]any {
	fields := map[string]any{"time": replay.Time(s.Time)}
	switch {
	case s.Note != "":
		fields["note"] = s.Note
	case s.Kind == script.Tick:
		fields["tick"] = s.Step.String()
	default:
		fields["command"] = withValue(s.Data, map[string]any{"number": s.Index, "caller": s.Caller.ID, "caller_name": s.Caller.Name})
	}
	if r := s.Result; r != nil {
		outputs := []map[string]any{}
		for _, o := range r.Out {
			outputs = append(outputs, withValue(o.Data, map[string]any{"call": o.Call, "topic": o.Topic, "error": o.Err}))
		}
		fields["result"] = withValue(r.Value, map[string]any{"error": r.Err, "outputs": outputs})
	}
	return fields
}

// conclude says where and why the replay has stopped. The fault may be nil.
func (p *replayPrinter) conclude(run *replay.Run, fault *replay.Fault) {
	for _, s := range p.last {
		p.printStep(s)
	}
	sum := &p.summary
	number, now := run.Now()
	sum.Number, sum.Time = number, replay.Time(now)
	p.say("\nReplayed up to command %d. Commands: %d, ticks and notices: %d.", number, sum.Commands, sum.Ticks)
	switch sum.Agreed, sum.Differs = run.Agreement(); {
	case sum.Differs != 0 && sum.Agreed != 0:
		p.say("The results are the group's up to command %d, but differ by command %d.", sum.Agreed, sum.Differs)
	case sum.Differs != 0:
		p.say("The results differ from the group's by command %d.", sum.Differs)
	case sum.Agreed != 0:
		p.say("The results are the group's up to command %d, the last that its replicas have compared.", sum.Agreed)
	}
	if fault == nil {
		return
	}
	sum.Fault = fault.Error()
	p.say("FAILED %s", sum.Fault)
	if fault.Step == nil && errors.Is(fault, script.ErrBroken) {
		p.say("The step that broke it is not in the export. --skip-invariant goes on all the same.")
	}
}

func (p *replayPrinter) answer(query string, answer []byte) {
	p.summary.Queries = append(p.summary.Queries, withValue(answer, map[string]any{"query": query}))
	p.say("Query %s: %s", shellQuoted(query), answer)
}

func (p *replayPrinter) savedScript(path string) {
	p.summary.Script = path
	p.say("The last step and the state before it are in %s. To run it: diarchy plugin verify %s --script %s", path, shellQuoted(p.program), shellQuoted(path))
}

func (p *replayPrinter) savedBackup(path string) {
	p.summary.Backup = path
	p.say("The state is in %s. To go back to it, and lose all later commands: diarchy group snapshot restore %s %s --confirm %[2]s", path, shellQuoted(p.group), shellQuoted(path))
}

func (p *replayPrinter) end() {
	if jsonOutput(p.cmd) {
		p.printLine(map[string]any{"summary": p.summary})
	}
}
