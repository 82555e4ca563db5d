package portion

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/fsm"
)

// Call is one call of m.Apply. It turns a panic into an *fsm.Crash.
func Call(ctx context.Context, m fsm.Machine, b fsm.Batch, results []fsm.Result) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = crashOf(p, m, b)
		}
	}()
	return m.Apply(ctx, b, results)
}

// crashOf must be called while the panic's stack is still there.
func crashOf(p any, m fsm.Machine, b fsm.Batch) *fsm.Crash {
	c := &fsm.Crash{Cause: CauseOf(p), Text: fmt.Sprintf("panic: %.4096s", fmt.Sprint(p)), Stack: string(debug.Stack())}
	c.Detail = strings.Join(strings.Fields(c.Text), " ") + placeOfPanic()
	if t, ok := m.(fsm.Tracked); ok {
		c.Source, c.Command = t.Executing()
	}
	if c.Source == fsm.InBatch && len(b.Entries) == 1 {
		c.Command = b.Entries[0].Index
	}
	return c
}

// ErrOutOfMemory accompanies fsm.ErrLost if the host has killed a plugin to keep the node within its memory limit.
var ErrOutOfMemory = errors.New("out of memory")

// CauseOf judges the value of a panic, by the rule that all languages share (docs/developing/crashes.md). Only
// fsm.ByException is the command's own.
func CauseOf(p any) fsm.CrashCause {
	switch err, _ := p.(error); {
	case errors.Is(err, bytes.ErrTooLarge), errors.Is(err, syscall.ENOMEM):
		return fsm.ByMemory
	case blamesSystem(err):
		return fsm.ByDisk
	case errors.Is(err, fsm.ErrLost): // the machine says that the command is not to blame
		return 0
	}
	return fsm.ByException
}

// badArgument has the numbers with which the system says that it cannot use a value or a name, which may well have
// come from a client. time.LoadLocation("Europe") returns EISDIR.
var badArgument = []syscall.Errno{
	syscall.EINVAL, syscall.EDOM, syscall.ERANGE, syscall.EOVERFLOW, syscall.EILSEQ, syscall.ENAMETOOLONG, syscall.EISDIR, syscall.ENOTDIR,
}

// blamesSystem reports whether an error wraps any other number. errors.As would find only the first.
func blamesSystem(err error) bool {
	switch e := err.(type) {
	case syscall.Errno:
		return e != 0 && !slices.Contains(badArgument, e)
	case interface{ Unwrap() error }:
		return blamesSystem(e.Unwrap())
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), blamesSystem)
	}
	return false
}

// placeOfPanic returns ", in FUNCTION at FILE:LINE" for the first frame below the panic that is not the runtime's.
func placeOfPanic() string {
	var callers [32]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	for below, more := false, true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if below && !strings.HasPrefix(f.Function, "runtime.") && !strings.HasPrefix(f.Function, "internal/runtime/") {
			return fmt.Sprintf(", in %s at %s:%d", path.Base(f.Function), path.Base(f.File), f.Line)
		}
		below = below || f.Function == "runtime.gopanic"
	}
	return ""
}
