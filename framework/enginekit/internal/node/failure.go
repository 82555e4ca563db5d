package node

import (
	"errors"
	"fmt"
	"path"
	"runtime"
	"strings"
)

// misuse is the value of a panic for a broken rule of package protocol.
type misuse string

func require(ok bool, format string, args ...any) {
	if !ok {
		panic(misuse(fmt.Sprintf(format, args...)))
	}
}

// failureOf describes a panic in one line, with the protocol's own calls, the innermost first. A deferred function calls it.
func failureOf(p any) error {
	text := fmt.Sprintf("the protocol panics: %v", p)
	if rule, ok := p.(misuse); ok {
		text = string(rule)
	}
	var places []string
	counters := make([]uintptr, 32)
	frames := runtime.CallersFrames(counters[:runtime.Callers(3, counters)])
	for f, more := frames.Next(); more && !strings.HasSuffix(f.Function, "node.(*Node).run"); f, more = frames.Next() {
		if !strings.HasPrefix(f.Function, "runtime.") && !strings.Contains(f.Function, "enginekit/internal/") {
			places = append(places, fmt.Sprintf("%s:%d", path.Base(f.File), f.Line))
		}
	}
	if len(places) > 0 {
		text += " (at " + strings.Join(places, ", called at ") + ")"
	}
	return errors.New(text)
}
