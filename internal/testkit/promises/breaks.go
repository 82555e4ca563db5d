package promises

import (
	"regexp"
	"slices"
	"strings"
)

// breaks are the names that the release in development removes or changes.
type breaks []string

var (
	breakItem = regexp.MustCompile("(?m)^- (?:Removed|Changed) (`[^`\n]+`(?:(?:,| and|, and) `[^`\n]+`)*): \\S")
	codeSpan  = regexp.MustCompile("`([^`]+)`")
	apiLine   = regexp.MustCompile(`^(\S+): (?:const |var |func |type |field |method \(\*?(\w+)\) )`)
)

// namedBreaks reads the items under "Before you upgrade" of a changelog's first release that have this form:
//
//   - Removed `NAME`, `NAME` and `NAME`: the upgrade step.
//
// "Changed" may take the place of "Removed". Any other mention of a name is no break, because upgrade steps
// also name what users should use.
func namedBreaks(changelog string) (names breaks) {
	release := section(changelog, "\n## ", "\n## ")
	steps := section(release, "\n### Before you upgrade", "\n### ")
	for _, item := range breakItem.FindAllStringSubmatch(steps, -1) {
		for _, span := range codeSpan.FindAllStringSubmatch(item[1], -1) {
			names = append(names, span[1])
		}
	}
	return names
}

// section returns the text between the first "from" and the next "to".
func section(text, from, to string) string {
	_, text, _ = strings.Cut(text, from)
	text, _, _ = strings.Cut(text, to)
	return text
}

// cover reports whether a released line is about one of the names, or about a part of it, such as a
// type's method or a command's flag.
func (b breaks) cover(list, line string) bool {
	subject := subjectOf(list, line)
	return slices.ContainsFunc(b, func(name string) bool {
		rest, ok := strings.CutPrefix(subject, name)
		return ok && (rest == "" || strings.ContainsAny(rest[:1], " .,:(["))
	})
}

// subjectOf rewrites a line so that it begins with its name in a changelog. Only the lines of Go's API
// do not: "client: method (*Group) Propose(...)" becomes "client.Group.Propose(...)".
func subjectOf(list, line string) string {
	m := apiLine.FindStringSubmatch(line)
	if list != "api" || m == nil {
		return line
	}
	owner := m[1]
	if m[2] != "" {
		owner += "." + m[2]
	}
	return owner + "." + line[len(m[0]):]
}

// opensData reports whether stored data depends on a released line, so that no changelog can break it.
// Deployed builds are data, and they speak the plugin protocol.
func opensData(list, line string) bool {
	return list == "messages" && strings.HasPrefix(line, "diarchy.plugin.")
}
