package promises

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// isForUsers reports whether a file is part of the user docs, of a generated project or of an example.
func isForUsers(file string) bool {
	switch path.Ext(file) {
	case ".md":
		return file == "README.md" || strings.HasPrefix(file, "examples/") ||
			strings.HasPrefix(file, "docs/") && !strings.HasPrefix(file, "docs/internals/")
	case ".go":
		isExample := strings.HasPrefix(path.Base(file), "example_") && isPublic(path.Dir(file))
		return isExample || isProgram(path.Dir(file))
	}
	return false
}

// isPublic reports whether other modules can import the package in a directory, and are meant to.
func isPublic(dir string) bool {
	return !strings.Contains("/"+dir+"/", "/internal/") && !isProgram(dir)
}

// isProgram reports whether a directory has an example, or the template of a generated project.
func isProgram(dir string) bool {
	return strings.HasPrefix(dir, "examples/") || strings.Contains(dir, "/scaffold/project")
}

// A sample is the code in one file for users. The manual's code is in fragments that no type checker accepts, so
// samples are searched as text.
type sample struct {
	code string
	// spans are the names with which a page's inline code begins. A page about a package does not qualify those.
	spans []string
}

var (
	codeBlock   = regexp.MustCompile("(?s)```go\n.*?```")
	anyBlock    = regexp.MustCompile("(?s)```.*?```")
	leadingName = regexp.MustCompile(`^\*?([A-Z]\w*)`)
	goComment   = regexp.MustCompile(`(?m)^\s*//.*`)
)

func sampleOf(file, text string) sample {
	if path.Ext(file) != ".md" {
		return sample{code: goComment.ReplaceAllString(text, "")}
	}
	var s sample
	code := codeBlock.FindAllString(text, -1)
	for _, span := range codeSpan.FindAllStringSubmatch(anyBlock.ReplaceAllString(text, ""), -1) {
		code = append(code, span[1])
		if m := leadingName.FindStringSubmatch(span[1]); m != nil {
			s.spans = append(s.spans, m[1])
		}
	}
	s.code = strings.Join(code, "\n")
	return s
}

func samples(t *testing.T) (all []sample) {
	t.Helper()
	root := os.DirFS(Root(t))
	err := fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case program.Foreign(d):
			return fs.SkipDir
		case d.IsDir() || !isForUsers(file):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		all = append(all, sampleOf(file, string(text)))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

var (
	declaration   = regexp.MustCompile(`^(\S+): (?:(?:const|var|func|type) (\w+)|field (\w+)\.(\w+)|method \(\*?(\w+)\) (\w+))`)
	qualifiedName = regexp.MustCompile(`\b([a-z]\w*)\.([A-Z]\w*)`)
	exportedName  = regexp.MustCompile(`\b[A-Z]\w*`)
	methodCall    = regexp.MustCompile(`(\.?Framework\(\))?\.([A-Z]\w*)`)
)

// subjectsOf returns the top-level name that a line of the API is about, as "directory.Name", and its field or method if any.
func subjectsOf(line string) (name, member string) {
	m := declaration.FindStringSubmatch(line)
	return m[1] + "." + m[2] + m[3] + m[5], m[4] + m[6]
}

// The node's own type and its interface to the client port have a method for each feature. Programs get the former from
// Node.Framework and pass it on as the latter, so of both, only the methods are promised that the docs call on that value.
const (
	frameworkNode = "framework.Node"
	nodeService   = "framework/service.Service"
)

// promised returns the lines of the API that the samples show, and those of the types that their use needs. A field or a
// method is shown if any sample has its name. An interface needs all its methods.
func promised(api []string, samples []sample) (lines []string) {
	byName := map[string][]string{}
	for _, line := range api {
		name, _ := subjectsOf(line)
		byName[name] = append(byName[name], line)
	}
	members, nodeMethods := map[string]bool{}, map[string]bool{}
	for _, s := range samples {
		for _, name := range exportedName.FindAllString(s.code, -1) {
			members[name] = true
		}
		hasNodes := strings.Contains(s.code, "*"+frameworkNode)
		for _, m := range methodCall.FindAllStringSubmatch(s.code, -1) {
			if hasNodes || m[1] != "" {
				nodeMethods[m[2]] = true
			}
		}
	}
	seen := map[string]bool{nodeService: true}
	for queue := shownNames(slices.Collect(maps.Keys(byName)), samples); len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if seen[name] {
			continue
		}
		seen[name] = true
		isInterface := slices.ContainsFunc(byName[name], func(line string) bool {
			return strings.Contains(line, ": type ") && strings.Contains(line, " interface{")
		})
		for _, line := range byName[name] {
			_, member := subjectsOf(line)
			if member != "" && (name == frameworkNode && !nodeMethods[member] || !isInterface && !members[member]) {
				continue
			}
			lines = append(lines, line)
			_, declared, _ := strings.Cut(line, ": ")
			queue = append(queue, typeName.FindAllString(declared, -1)...)
		}
	}
	slices.Sort(lines)
	return lines
}

// shownNames returns the top-level names that a sample has with their package's name, or as a span on a page that uses
// their package.
func shownNames(names []string, samples []sample) (shown []string) {
	for _, s := range samples {
		written := map[string]bool{}
		for _, m := range qualifiedName.FindAllStringSubmatch(s.code, -1) {
			written[m[0]] = true
			for _, name := range s.spans {
				written[m[1]+"."+name] = true
			}
		}
		for _, name := range names {
			if written[path.Base(name)] {
				shown = append(shown, name)
			}
		}
	}
	return shown
}

func TestOnlyWhatIsShownIsPromised(t *testing.T) {
	want := []string{
		"client: field Config.Addresses []string",
		"client: func New(client.Config) fsm.Machine",
		"client: type Config struct",
		"client: var ErrBusy error",
		"framework: method (*Node) Backup()",
		"framework: type Node struct",
		"fsm: method (Machine) Unnamed(*framework.Node, framework/service.Service)",
		"fsm: type Machine interface{Unnamed}",
	}
	others := []string{
		"client: field Config.Hidden client.Hidden",
		"client: type Hidden struct",
		"client: func InProse()",
		"framework: method (*Node) New()",
		"framework/service: type Service interface{Backup}",
		"server: var ErrBusy error",
	}
	page := "InProse client.InProse\n```go\nclient.New(config{Addresses: nil})\n```\n`ErrBusy`, and `node.Framework().Backup`"
	got := promised(slices.Concat(others, want), []sample{sampleOf("README.md", page)})
	if !slices.Equal(got, want) {
		t.Errorf("promised are\n%s", strings.Join(got, "\n"))
	}
}
