package manual

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Kind says where a user has seen a name.
type Kind string

// The kinds of entries.
const (
	Problem Kind = "problem"
	Alert   Kind = "alert"
	Error   Kind = "error"
)

// An Entry is a row of a reference page. A problem and an error can have the same name.
type Entry struct {
	Name    string `json:"name"`
	Kind    Kind   `json:"kind"`
	Meaning string `json:"meaning"`
	// Runbook is a name for Lookup. It is empty for an error that needs no operator.
	Runbook string `json:"runbook,omitempty"`

	facts []string
}

func (e Entry) markdown() string {
	return fmt.Sprintf("# The %s `%s`\n\n%s.\n\n- %s\n", e.Kind, e.Name, strings.TrimSuffix(e.Meaning, "."), strings.Join(e.facts, "\n- "))
}

const (
	problemsPage = "reference/problems"
	errorsPage   = "reference/errors"
	runbooksPage = "runbooks/README"
)

// Entries returns all problems, alerts and error codes. The caller must not modify the result.
var Entries = sync.OnceValue(func() (all []Entry) {
	for _, row := range rows(problemsPage, "Problem") {
		all = append(all, Entry{strings.Trim(row["Problem"], "`"), Problem, row["Meaning"], linkIn(problemsPage, row["Runbook"]), []string{
			"Severity: " + row["Severity"], "Alerts: " + cmp.Or(row["Related alerts"], "none"),
		}})
	}
	for _, row := range rows(problemsPage, "Alert") {
		all = append(all, Entry{strings.Trim(row["Alert"], "`"), Alert, row["Summary"], linkIn(problemsPage, row["Runbook"]), []string{
			"Severity: " + row["Severity"], "Fires after: " + row["Fires after"],
		}})
	}
	runbooks := map[string]string{}
	for _, row := range rows(runbooksPage, "Error") {
		for code := range strings.SplitSeq(row["Error"], ", ") {
			runbooks[code] = linkIn(runbooksPage, row["Runbook"])
		}
	}
	for _, row := range rows(errorsPage, "Code") {
		all = append(all, Entry{strings.Trim(row["Code"], "`"), Error, row["Meaning"], runbooks[row["Code"]], []string{
			"Was the request executed: " + row["Did it happen?"] + " (see [retries](developing/retries.md))",
			"The client library " + row["The client library"],
			fmt.Sprintf("HTTP status %s, gRPC status %s, exit code %s", row["HTTP"], row["gRPC"], row["Exit"]),
		}})
	}
	return all
})

// rows returns the rows of the table with the given first heading, each with its cells by heading.
func rows(page, first string) (out []map[string]string) {
	var headings []string
	for line := range strings.Lines(source(page)) {
		cells := strings.Split(strings.Trim(line, "|\n"), "|")
		switch {
		case strings.HasPrefix(line, "| "+first+" |"):
			headings = cells
		case len(cells) != len(headings):
			headings = nil
		case !strings.HasPrefix(line, "|-"):
			row := map[string]string{}
			for i, cell := range cells {
				row[strings.TrimSpace(headings[i])] = strings.TrimSpace(cell)
			}
			out = append(out, row)
		}
	}
	return out
}

func linkIn(page, cell string) string {
	_, destination, _ := strings.Cut(strings.TrimSuffix(cell, ")"), "](")
	target, _ := resolve(page, destination)
	return target
}

// HasRunbook reports whether an error code has a runbook.
func HasRunbook(code string) bool {
	return slices.ContainsFunc(Entries(), func(e Entry) bool { return e.Kind == Error && e.Name == code && e.Runbook != "" })
}

var separators = regexp.MustCompile(`[-_ \[\]]+`)

// fold makes "no-room", "[no-room]", "no room" and "NO_ROOM" equal.
func fold(name string) string { return separators.ReplaceAllString(strings.ToLower(name), "") }

// entriesNamed prefers the exact spelling.
func entriesNamed(name string) []Entry {
	var exact, similar []Entry
	folded := fold(name)
	for _, e := range Entries() {
		switch {
		case e.Name == name:
			exact = append(exact, e)
		case fold(e.Name) == folded:
			similar = append(similar, e)
		}
	}
	if exact != nil {
		return exact
	}
	return similar
}

// Search returns the names of the entries and pages that have all words of the query in their name, meaning or title.
// If there are none, it returns the pages whose text contains the query.
func Search(query string) (names []string) {
	words := separators.Split(strings.ToLower(query), -1)
	consider := func(name, summary string) {
		text := strings.ToLower(name + " " + summary)
		if !slices.Contains(names, name) && !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			names = append(names, name)
		}
	}
	for _, page := range Pages() {
		if strings.Contains(page, "/") { // not the table of contents
			title, _, _ := strings.Cut(source(page), "\n")
			consider(page, title)
		}
	}
	for _, e := range Entries() {
		consider(e.Name, e.Meaning)
	}
	if len(names) > 0 {
		return names
	}
	return slices.DeleteFunc(Pages(), func(page string) bool {
		return !strings.Contains(page, "/") || !strings.Contains(strings.ToLower(source(page)), strings.ToLower(query))
	})
}
