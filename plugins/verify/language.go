package verify

import (
	"archive/zip"
	"cmp"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/internal/base/system/shebang"
)

// A language is what a plugin is written in. It decides the words of the advice.
type language struct {
	// examples is where an author writes example commands.
	examples string
	// meansRejections is how an author declares Capabilities.RejectionsChangeState.
	meansRejections string
	// remedies replace the general ones.
	remedies map[cause]string
	// listsCommands: its library refuses an unknown command with the names of all (see commands.go).
	listsCommands bool
	// fixed are variables that its programs give themselves, whatever they are started with.
	fixed []string
}

var (
	inGo = &language{
		examples: "the field Commands of the state machine's Config, or of fsm.Opened if it has none",

		meansRejections: "set RejectionsChangeState in the state machine's Config, Options or Capabilities",
		remedies: map[cause]string{
			theClock:  "use c.When() for the time of a command",
			timeZone:  "c.When() is in UTC; do not convert it to another time zone",
			chance:    "use c.Random() for random numbers, c.NewID() for identifiers and fsm.Sorted for maps, and collect the results of goroutines in a fixed order",
			directory: "keep data in the state and its snapshots, or below fsm.Dir",
			files:     "keep data in the state and its snapshots, or below fsm.Dir",
		},
	}
	inPython = &language{
		examples: "the method example_command", listsCommands: true,
		fixed: []string{"PYTHONHASHSEED=0", "TZ=UTC0"},

		meansRejections: "add 'rejections_change_state = True' to the class",
		remedies: map[cause]string{
			theClock:  "use self.entry.when in the command, and read no clock in a module's body, a default value or a thread",
			chance:    "use self.entry.random and self.entry.new_id() in the command, draw nothing in a module's body, do not use id(), and sort a set before you iterate",
			directory: "keep data in the fields of the dataclass, or in the directory that on_open gets",
			files:     "keep data in the fields of the dataclass, or pack it into a package and read it with importlib.resources",
			unsaved:   "keep all that commands change in the fields of the dataclass, and not in a module's variable or an attribute that begins with _",
		},
	}
	inTypeScript = &language{
		examples: "the method exampleCommand", listsCommands: true,

		meansRejections: "add 'override readonly rejectionsChangeState = true' to the class",
		remedies: map[cause]string{
			theClock:  "use this.entry.when in the command, and read no clock in a module's body or a field's first value",
			chance:    "use this.entry.random and this.entry.newId() in the command, and draw nothing in a module's body or a field's first value",
			locale:    "name the locale in Intl, toLocaleString and localeCompare",
			directory: "keep data in the machine's fields, or in the directory that onOpen gets",
			files:     "keep data in the machine's fields, or import it, so that the build packs it",
			unsaved:   "keep all that commands change in the machine's fields, and not in a module's variable, a closure or a field that begins with #",
		},
	}
	// inAnother is for scripts that speak the protocol themselves.
	inAnother = &language{
		examples:        "the call Examples of docs/reference/plugin-protocol.md",
		meansRejections: "announce capabilities.rejections_change_state",
	}
)

// languageOf looks at a program's file.
func languageOf(program string) *language {
	switch interpreter := shebang.Of(program).Interpreter; {
	case interpreter == "":
		return inGo
	case strings.HasPrefix(filepath.Base(interpreter), "node"):
		return inTypeScript
	}
	if pythonGuard(program) != nil {
		return inPython
	}
	return inAnother
}

// pythonClockKey is the variable with which Python's library gives a machine another clock. Its value is a time in
// Unix seconds, and perhaps " still". The clock of the whole process must stay: gRPC compares it with the kernel's, and hangs.
const pythonClockKey = "DIARCHY_VERIFY_CLOCK"

// pythonGuard returns the part of a packed program's library that replaces the clocks, or nil.
func pythonGuard(program string) []byte {
	z, err := zip.OpenReader(program)
	if err != nil {
		return nil
	}
	defer z.Close()
	source, _ := fs.ReadFile(z, "diarchy/plugin/_guard.py")
	return source
}

func (l *language) remedy(c cause) string { return cmp.Or(l.remedies[c], remedies[c]) }

// PlaceOfExamples says where the author of a program writes its example commands, in the terms of
// the program's language.
func PlaceOfExamples(program string) string { return languageOf(program).examples }
