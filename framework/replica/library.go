package replica

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// libraryBug returns service.MachineStatus.LibraryBug for a plugin. Libraries report no version, so each bug is recognized
// by a capability that was released with its fix.
func libraryBug(o *fsm.Opened) string {
	if o.Capabilities.SQL && o.CheckFile == nil && hasWALResetBug(o.Process.Interpreter) {
		return "it can lose commits on SQLite before 3.51.3"
	}
	return ""
}

// hasWALResetBug is false for Go, whose library brings its own SQLite.
func hasWALResetBug(interpreter string) bool {
	_, version, _ := strings.Cut(interpreter, "SQLite ")
	var v [3]int
	_, err := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return err == nil && !strings.HasPrefix(interpreter, "go") && slices.Compare(v[:], []int{3, 51, 3}) < 0
}
