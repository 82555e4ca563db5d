package python

import (
	"regexp"
	"strings"
)

// imports are the top-level modules that some sources may import. They are found in the text, so that a build
// runs none of the project's code. A name too many only packs a module that is not needed.
type imports struct {
	names map[string]bool
	// unknown: a source computes what it imports, or where from. Any module may then be needed.
	unknown bool
}

const moduleName = `[\pL\pN\pM_-]+`

var (
	// A statement begins a line, or follows ";" or ":".
	importStatement = regexp.MustCompile(`(?m)(?:^|[;:])[\s\x{feff}]*(?:from\s+(` + moduleName + `)|import\s+([^#;\n]+))`)
	// These calls take the name of a module. The second group is set if their argument is a text that begins with a whole one.
	importCall = regexp.MustCompile(`\b(import_module|__import__|run_module|find_spec|resolve_name|files|get_data|(?:read|open)_(?:text|binary))` +
		`\(\s*(f?["'](` + moduleName + `)?[."':])?`)
	importsByCall = regexp.MustCompile(`^(import_module|__import__|run_module|find_spec|resolve_name)$`)
	searches      = regexp.MustCompile(`\b(sys\.path|iter_modules|walk_packages|dictConfig|fileConfig)\b`)
	lineEnds      = strings.NewReplacer("\\\r\n", " ", "\\\n", " ", "\r", "\n")
)

func (i *imports) has(name string) bool { return i.unknown || i.names[name] }

func (i *imports) read(file string, source []byte) {
	text := lineEnds.Replace(string(source))
	for _, m := range importStatement.FindAllStringSubmatch(text, -1) {
		for module := range strings.SplitSeq(m[1]+m[2], ",") {
			if words := strings.Fields(strings.ReplaceAll(module, ".", " ")); len(words) > 0 {
				i.names[words[0]] = true
			}
		}
	}
	computes := searches.MatchString(text)
	for _, m := range importCall.FindAllStringSubmatch(text, -1) {
		i.names[m[3]] = true
		computes = computes || m[2] == "" && importsByCall.MatchString(m[1])
	}
	i.unknown = i.unknown || computes && !strings.HasPrefix(file, "diarchy/")
}
