// Package verify checks whether a plugin's machine can be replicated. It runs the
// machine in several processes with different environments, sends them the same
// commands, and looks for faults that would make replicas differ or crash.
//
// Audience: programs and tests that check plugins. Others run 'diarchy plugin verify'.
//
// Most checks are those of package fsmtest, under the same names. This package adds
// checks that need processes: different environments, a kill during a batch, memory
// use. If a check fails, the package searches for a short list of commands that shows
// the fault.
//
// Read verify.go first, then checks.go (the checks and the commands for each),
// schedule.go (which of them run at once), process.go (the processes) and surroundings.go (what differs between the processes).
// causes.go and source.go look for the reason of a fault. revived.go is the machine
// that is killed. shrink.go and corpus.go handle the lists of commands. scripts.go has the
// checks of invariants and upgrades. language.go has the advice for each language, and commands.go
// finds the commands that were not sent. values.go, rejections.go and dropped.go have one check each.
// short.go has the short form that runs before a build is signed.
package verify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/plugins"
)

// Options configure a run.
type Options struct {
	// Plugin is the program. Environment variables that Plugin.Env sets have the same
	// value in all processes.
	Plugin plugins.Spec
	// From, if set, is an older version, from which upgrades are checked. DropFields are the fields of
	// its JSON snapshots that Plugin is meant to lose.
	From       *plugins.Spec
	DropFields []string
	// Script, if set, is the Script of an earlier Outcome. It is replayed, and nothing else is checked.
	Script []byte
	// Source is the directory of the program's main package, if it is a Go program. The
	// report then names suspicious lines. "" for none.
	Source string
	// RunDir is the directory for copies of the program, sockets and the machines' files. It
	// must be empty. Its path must be short, because the path of a socket has a length limit.
	RunDir string

	// Commands is the number of commands, at most [CommandsMax].
	Commands int
	// Corpus is an optional list of commands. They run first and in order. Further commands
	// are drawn from the Corpus at random, until there are Options.Commands in all. Without a
	// Corpus, the commands are the machine's own examples (see fsm.Opened), or random bytes
	// if the machine has no examples.
	Corpus [][]byte
	// Seed is the seed for all random choices.
	Seed uint64

	// Only is a list of checks to run; empty for all.
	Only []string
	// Shrink is the time limit for shortening the list of commands that shows a fault,
	// for each check.
	Shrink time.Duration

	// Progress, if set, is called with the report so far and the name of the check whose outcome comes
	// next. At the end it is called with the name "". Progress may modify the report.
	Progress func(r *Report, next string)
	// Logger receives the plugin's output; nil discards it.
	Logger *slog.Logger
}

// CommandsMax is the largest value of Options.Commands. There is a limit because all
// commands are kept in memory.
const CommandsMax = 1_000_000

// A Verdict says whether a run found the machine fit to be replicated.
type Verdict string

// The possible verdicts.
const (
	Fit   Verdict = "fit"
	Unfit Verdict = "not fit"
	// Unproven: no check failed, but that proves nothing, because the machine rejected
	// nearly all commands.
	Unproven Verdict = "not proven"
	// Passed: no check failed, but only some of the checks were run.
	Passed Verdict = "passed"
)

// A Report is the result of a run.
type Report struct {
	Verdict Verdict `json:"verdict"`
	// Name and Version identify the machine, and SHA256 identifies the program.
	Name    string `json:"name"`
	Version string `json:"version"`
	SHA256  string `json:"sha256"`
	Seed    uint64 `json:"seed"`

	// Source describes where the commands came from. Accepted counts the commands that gave a
	// result or began to wait, and Refused counts the commands that gave an application error.
	Source   string `json:"source"`
	Commands int    `json:"commands"`
	Accepted int    `json:"accepted"`
	Refused  int    `json:"refused"`
	// Refusals lists the application errors, most frequent first. They show which kinds
	// of command were always rejected and so never tested.
	Refusals []Refusal `json:"refusals,omitempty"`
	// Threw counts those of the refused commands that have ended in an exception, which a machine on SQLite
	// survives. FirstThrew is the first of them.
	Threw      int  `json:"threw,omitempty"`
	FirstThrew Text `json:"first_threw,omitempty"`
	// Unsent lists the machine's commands that the run has not sent, and so has not tested. They are known
	// only for commands of the form {"NAME": …}, and in Go only with Options.Source.
	Unsent []string `json:"unsent,omitempty"`
	// FarTimerYears is set if a timer was due after about as many years as have passed since 1970. A
	// time was then probably given in place of a span.
	FarTimerYears int `json:"far_timer_years,omitempty"`
	// PerSecond is how many commands one process executed per second, in batches.
	PerSecond int `json:"per_second"`

	// Differed lists what differed between the processes, for example KEY=ONE|OTHER.
	// Alike lists what could not be made different.
	Differed []string `json:"differed"`
	Alike    []string `json:"alike"`
	// Doubts lists places in the source that may make replicas differ for a reason that
	// the checks cannot reproduce on this computer.
	Doubts []Cause `json:"doubts,omitempty"`

	Checks []Outcome `json:"checks"`
}

// A Refusal is an application error and its frequency.
type Refusal struct {
	Words string `json:"words"`
	Count int    `json:"count"`
}

// Result is the result of a check.
type Result string

// The possible results.
const (
	OK     Result = "ok"
	Failed Result = "failed"
	// Differs: two versions answer differently. That may be meant, so it does not change the verdict.
	Differs Result = "differs"
	// Absent: the machine does not have the feature that the check tests.
	Absent Result = "absent"
	// Blocked: the check cannot show anything, because another check failed.
	Blocked Result = "blocked"
)

// An Outcome describes the result of one check.
type Outcome struct {
	Name    string `json:"name"`
	Promise string `json:"promise"`
	Result  Result `json:"result"`
	// Detail describes the fault, or why the check did not run.
	Detail string `json:"detail,omitempty"`
	// Shrunk is a short list of commands that shows the fault. If processes gave
	// different answers, Divergence is the first command in Shrunk with two answers.
	Shrunk     []Text      `json:"shrunk,omitempty"`
	Divergence *Divergence `json:"divergence,omitempty"`
	// Script is the file that replays the fault, for a check that has no Shrunk.
	Script string `json:"script,omitempty"`
	// Causes lists the likely reasons.
	Causes []Cause `json:"causes,omitempty"`
	// Saved is the path of a file with Shrunk or Script. The caller of Run writes the
	// file and sets Saved.
	Saved string `json:"saved,omitempty"`
}

// A Divergence is a command with two different answers.
type Divergence struct {
	Number  uint64 `json:"number"`
	Command Text   `json:"command"`
	One     Answer `json:"one"`
	Other   Answer `json:"other"`
}

// An Answer is a result in the form that was compared.
type Answer struct {
	Value Text     `json:"value"`
	Err   string   `json:"error,omitempty"`
	Due   int64    `json:"due,omitempty"`
	Out   []Output `json:"out,omitempty"`
}

// An Output is an event, or the answer to the earlier command with the number Call.
type Output struct {
	Call  uint64 `json:"call,omitempty"`
	Topic Text   `json:"topic,omitempty"`
	Data  Text   `json:"data"`
	Err   string `json:"error,omitempty"`
}

func answerOf(r fsm.Result) Answer {
	a := Answer{Value: r.Value, Err: r.Err, Due: r.Due}
	for _, o := range r.Out {
		a.Out = append(a.Out, Output{o.Call, Text(o.Topic), o.Data, o.Err})
	}
	return a
}

// Run checks a plugin. An error means that there is no verdict: the plugin does not
// start, an option is invalid, a check cannot do its work, or ctx has ended.
func Run(ctx context.Context, o Options) (*Report, error) {
	v := &verifier{o: o}
	if err := v.readScript(); err != nil {
		return nil, err
	}
	checks, err := chosen(v.o.Only, o.From != nil)
	if err != nil {
		return nil, err
	}
	if o.Commands < 1 || o.Commands > CommandsMax {
		return nil, fmt.Errorf("%d commands: expected 1 to %d", o.Commands, CommandsMax)
	}
	// Ignore the error: if the source cannot be analysed, the report only lacks the suspicious
	// lines.
	v.source, _ = analyse(ctx, o.Source)
	if v.processes, err = newProcesses(o, variablesRead(v.source.suspects)); err != nil {
		return nil, err
	}
	defer v.processes.close()
	if o.From != nil {
		if v.old, err = newProcesses(Options{Plugin: *o.From, RunDir: filepath.Join(o.RunDir, "o"), Logger: o.Logger}, nil); err != nil {
			return nil, fmt.Errorf("the old version: %w", err)
		}
		defer v.old.close()
	}
	if err := v.runChecks(ctx, checks); err != nil {
		return nil, err
	}
	v.report.Verdict, v.report.Unsent = v.verdict(), v.unsent
	v.progress("")
	return &v.report, nil
}

// runChecks fills the report, but for the verdict.
func (v *verifier) runChecks(ctx context.Context, checks []check) error {
	first, err := v.startFirst(ctx)
	if err != nil {
		return err
	}
	if err := v.prepare(ctx); err != nil {
		_ = first.Close()
		return err
	}
	measured := make(chan struct{})
	s := v.startChecks(ctx, checks, runtime.GOMAXPROCS(0), measured)
	defer s.stop()
	err = v.survey(ctx, first)
	_ = first.Close() // the checks report a crash
	if err != nil {
		return err
	}
	close(measured)
	return s.report(ctx)
}

func (v *verifier) progress(next string) {
	if v.o.Progress != nil {
		v.o.Progress(&v.report, next)
	}
}

// provenPercent is the percentage of commands that the machine must accept. If it accepts
// fewer and no check failed, the verdict is Unproven.
const provenPercent = 1

func (v *verifier) verdict() Verdict {
	switch {
	case slices.ContainsFunc(v.report.Checks, func(o Outcome) bool { return o.Result == Failed }):
		return Unfit
	case v.script == nil && v.report.Accepted*100 < v.report.Commands*provenPercent:
		return Unproven
	case len(v.o.Only) > 0:
		return Passed
	}
	return Fit
}

// A verifier is the state of one run.
type verifier struct {
	o         Options
	processes *processes
	old       *processes    // of Options.From
	script    script.Script // of Options.Script
	opened    fsm.Opened    // by a process that has ended
	source    analysis
	unsent    unsent
	commands  [][]byte
	queries   [][]byte
	// unequal: equal states write different snapshots, so the checks do not compare
	// snapshots, unless the machine promises canonical ones.
	unequal bool
	report  Report
}

// A fault is the error of a check on a list of commands.
type fault struct {
	list [][]byte
	err  error
}

// try runs a check on each of its lists of commands. It stops at the first fault.
func (v *verifier) try(ctx context.Context, c check) (Outcome, *fault, error) {
	out := Outcome{Name: c.name, Promise: c.promise, Result: Absent}
	fed := 0
	for _, list := range v.lists(c) {
		detail, err := c.run(ctx, v, list)
		switch {
		case errors.Is(err, fsmtest.ErrNotApplicable):
			if out.Result == Absent {
				out.Detail = strings.TrimPrefix(err.Error(), fsmtest.ErrNotApplicable.Error()+": ")
			}
			continue // this list may be a corpus that is too short for the check
		case errors.Is(err, fsmtest.ErrNoVerdict):
			return out, nil, err
		case err != nil:
			out.Result = Failed
			return out, &fault{list, err}, nil
		}
		if out.Result, out.Detail = OK, detail; detail == "" {
			fed += len(list)
			out.Detail = fmt.Sprintf("%d commands", fed)
		}
	}
	return out, nil, nil
}

// explain shortens the list of commands on which a check failed, and describes the failure
// on the shortened list.
func (v *verifier) explain(ctx context.Context, c check, list [][]byte, err error, out *Outcome) {
	if f, ok := errors.AsType[*script.Failure](err); ok {
		out.Detail, out.Script = f.Error(), string(f.File())
		if c.name == upgradeAnswers && errors.Is(f, script.ErrDiffers) {
			out.Result = Differs
		}
		return
	}
	whole := list
	if given := givenBy(err, list); given > 0 {
		list, err = v.shrink(ctx, c, list[:given], err)
		for _, command := range list {
			out.Shrunk = append(out.Shrunk, command)
		}
	}
	out.Detail, out.Causes = err.Error(), v.withSuspects(v.causesOf(ctx, c, list, whole, err))
	if d := new(fsmtest.Divergence); errors.As(err, &d) {
		out.Divergence = &Divergence{
			Number: d.Entry.Index, Command: d.Entry.Data,
			One: answerOf(d.One), Other: answerOf(d.Other),
		}
	}
}

// givenBy returns how many of the commands a machine had received when the check
// failed; 0 if the failure does not depend on the commands.
func givenBy(err error, list [][]byte) int {
	f := new(fsmtest.Failure)
	if !errors.As(err, &f) {
		return 0
	}
	return int(min(f.Given, uint64(len(list))))
}
