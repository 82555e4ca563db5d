package dev

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// editedStep matches how the libraries for SQLite refuse a migration that is not what the state has run.
var editedStep = regexp.MustCompile(`^(.*migration \d+ has changed since the state ran it): .*? It was: (.*?) It is now: (.*)`)

// refusalText tells the user why a group has not taken the present files, and what to do.
func (r *Run) refusalText(group string, refusal error) string {
	if refusal == nil {
		return ""
	}
	what, ways := "goes on with its version, and not the present files", "mend the machine and save, or "+r.howToStartAfresh()
	upgrade := fmt.Sprintf("%s group upgrade %s --plugin %s", r.Command, group, r.Present)
	if h, ok := errors.AsType[*stillHalted](refusal); ok {
		resolve := fmt.Sprintf("%s group resolve %s --at %d", r.Command, group, h.at)
		what = "stays halted"
		ways = "mend the machine and save, " + r.howToStartAfresh() + ", or go on without the command: " + resolve + " --skip"
		upgrade = resolve + " --upgrade " + r.Present
	}
	why := refusal.Error()
	if m := editedStep.FindStringSubmatch(why); m != nil {
		why = m[1] + "\n" + difference(m[2], m[3])
		ways = "to keep the state, put the step back and add a new one; or " + r.howToStartAfresh() + " with the edited step"
	} else if strings.Contains(why, "--drop-field") {
		ways += "\n  if the field is meant to go: " + upgrade + " --drop-field NAME"
	}
	return fmt.Sprintf("%s %s: %s\n  %s\n", group, what, why, ways)
}

func (r *Run) howToStartAfresh() string {
	switch {
	case r.Project != nil && r.Project.HasKey:
		return fmt.Sprintf("press %c to start afresh", AfreshKey)
	case r.Project != nil && r.Site != nil:
		return "use the page's button to start afresh"
	}
	return "start afresh"
}

// difference puts two lines below each other, and marks where they part.
func difference(was, is string) string {
	a, b, same := []rune(was), []rune(is), 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	return fmt.Sprintf("  - %s\n  + %s\n    %s^", was, is, strings.Repeat(" ", same))
}
