package hunt

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

// planTitle begins the last part of a file.
const planTitle = "The plan"

// describe returns the text of a run's file, and a summary of it that fits into a test's output.
// again is the command that runs the file, and account says where the steps come from.
func describe(o outcome, again, account string) (file, summary string) {
	verdict := "PASSED\n"
	if o.check != "" {
		verdict = fmt.Sprintf("FAILED: %s\n\nAt %s: %s\n", o.check, seconds(o.at), strings.TrimSpace(o.wrong))
	}
	if o.isExcused() {
		verdict += "\nThis check is not one of safety: " + excuses[o.check] + ".\n"
	}
	rest := part("To run it again", again) + part(fmt.Sprintf("The cluster of seed %d", o.plan.Seed), setup(o.plan.Setup)) +
		part("The steps", account+"\n"+steps(o))
	named := nodeNames(o.lines).Replace
	verdict = named(verdict)
	events, state := named(timeline(o.lines)), named(part("The state at the failure", listing(o.lines, trace.State)))
	stored, _ := json.Marshal(o.plan) // a plan has nothing that JSON lacks
	summary = clip(verdict, 60, 20) + rest + part("Timeline", clip(events, 30, 120)) + clip(state, 60, 0) + part(planTitle, string(stored))
	return verdict + rest + part("Timeline", events) + state +
		part("What the process has printed", o.printed) +
		part("Logs of all nodes", listing(o.lines, trace.Log, trace.Step, trace.Failure)) +
		part("The clients' history", listing(o.lines, trace.History)) +
		part("The machines' inputs", listing(o.lines, trace.Input)) +
		part("Goroutines at the failure", listing(o.lines, trace.Stacks)) +
		part("Counters", listing(o.lines, trace.Counter)) +
		part(planTitle, string(stored)), summary
}

// readPlan returns the last plan in a file's text, which may also be the output of a test.
func readPlan(file string) (p plan.Plan, err error) {
	title := strings.TrimSpace(heading(planTitle))
	at := strings.LastIndex(file, title)
	if at < 0 {
		return p, errors.New("it has no plan at its end; give a file that the simulator has written")
	}
	d := json.NewDecoder(strings.NewReader(file[at+len(title):]))
	d.DisallowUnknownFields()
	if err := d.Decode(&p); err != nil {
		return p, fmt.Errorf("its plan is damaged, or of another release; run its seed instead: %w", err)
	}
	return p, nil
}

func heading(title string) string { return "\n== " + title + "\n" }

func part(title, text string) string {
	if text = strings.Trim(text, "\n"); text == "" {
		return ""
	}
	return heading(title) + text + "\n"
}

// setup lists the constants that are not the product's defaults.
func setup(s plan.Setup) string {
	groups := s.Groups
	s.Groups = nil
	text := fields(s) + "\n"
	for _, g := range groups {
		text += "Group: " + fields(g) + "\n"
	}
	return text
}

func fields(of any) string {
	var set []string
	for field, value := range reflect.ValueOf(of).Fields() {
		if field.IsExported() && !value.IsZero() {
			set = append(set, fmt.Sprintf("%s %+v", field.Name, value))
		}
	}
	return strings.Join(set, ", ")
}

// steps lists a run's steps, with the times of its timeline.
func steps(o outcome) string {
	var b strings.Builder
	zero, _ := o.faultsBegan()
	for _, s := range o.plan.Steps {
		at := zero + s.At
		if s.At == plan.BeforeStart {
			at = 0
		}
		fmt.Fprintf(&b, "%9s  %s, for %v\n", seconds(at), s.Kind, s.For.Round(time.Millisecond))
	}
	return b.String()
}

func listing(lines []trace.Line, kinds ...trace.Kind) string {
	var b strings.Builder
	for _, l := range lines {
		if slices.Contains(kinds, l.Kind) {
			b.WriteString(row(l) + "\n")
		}
	}
	return b.String()
}

func row(l trace.Line) string {
	if l.Kind == trace.Failure {
		first, _, _ := strings.Cut(l.Text, "\n")
		l.Who, l.Text = "FAILED", l.Who+": "+first
	}
	return fmt.Sprintf("%9s  %-8s  %s", seconds(l.At), l.Who, strings.ReplaceAll(l.Text, "\n", "\n\t"))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.3fs", d.Seconds()) }

// clip leaves out the middle of a text that has more lines than first and last together.
func clip(text string, first, last int) string {
	lines := slices.Collect(strings.Lines(text))
	if n := len(lines) - first - last; n > 1 {
		lines = slices.Replace(lines, first, first+n, fmt.Sprintf("[%d more lines are in the file]\n", n))
	}
	return strings.Join(lines, "")
}
