package conn

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
)

// An Error is a statement's own mistake, which every replica meets. The connection goes on.
type Error struct {
	Code sqlite3.ErrorCode
	// Message is SQLite's, without the driver's additions.
	Message string
	err     error
}

func (e *Error) Error() string { return e.Message }
func (e *Error) Unwrap() error { return e.err }

// ErrConstraint matches an [Error] of a violated constraint, or of RAISE in a trigger.
var ErrConstraint error = sqlite3.CONSTRAINT

// A Fault is a failure of one replica, such as a full disk. It is never a command's result.
type Fault struct {
	Cause fsm.CrashCause
	Err   error
}

func (f *Fault) Error() string { return f.Err.Error() }
func (f *Fault) Unwrap() error { return f.Err }

// Is matches [fsm.ErrDamaged] if SQLite has met damage in the file.
func (f *Fault) Is(target error) bool {
	return target == fsm.ErrDamaged && (errors.Is(f.Err, sqlite3.CORRUPT) || errors.Is(f.Err, sqlite3.NOTADB))
}

// ErrClosed is the fault of a connection after Close.
var ErrClosed = &Fault{Err: errors.New("the machine is closed")}

// judge takes any code of SQLite for a fault unless it is known to be a mistake.
func judge(err error) error {
	switch err.(type) {
	case *sqlite3.Error, sqlite3.ErrorCode, sqlite3.ExtendedErrorCode:
	default:
		return err
	}
	code, _ := errors.AsType[sqlite3.ErrorCode](err)
	switch code {
	case sqlite3.ERROR, sqlite3.CONSTRAINT, sqlite3.TOOBIG, sqlite3.MISMATCH, sqlite3.RANGE, sqlite3.AUTH, sqlite3.LOCKED, sqlite3.ABORT:
		message := strings.TrimPrefix(err.Error(), code.Error()+": ")
		return &Error{code, strings.TrimPrefix(message, "sqlite3: "), err}
	case sqlite3.INTERRUPT, sqlite3.MISUSE, sqlite3.INTERNAL:
		return &Fault{Err: err}
	}
	return &Fault{fsm.ByDisk, err}
}

// faultOfPanic: the driver panics if it gets no memory, and so does SQLite at the end of its stack.
func faultOfPanic(p any) *Fault {
	err, _ := p.(error)
	if errors.Is(err, syscall.ENOMEM) || err != nil && err.Error() == sqlite3.NOMEM.Error() {
		return &Fault{fsm.ByMemory, errors.New("SQLite is out of memory")}
	}
	return &Fault{Err: fmt.Errorf("SQLite has crashed, perhaps on something that is nested too deeply: %v", p)}
}
