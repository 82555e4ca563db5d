package world

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/fsm"
)

// LackProgram keeps a group's machines from starting on the computer, until the result is called. Its node does not report
// that beforehand, as with a missing interpreter.
func (c *Computer) LackProgram(group string) (install func()) {
	c.lacks.Store(group, true)
	return func() { c.lacks.Delete(group) }
}

// ifInstalled makes a factory heed LackProgram.
func (c *Computer) ifInstalled(group string, factory fsm.Factory) fsm.Factory {
	return func(ctx context.Context) (fsm.Machine, error) {
		if _, lacks := c.lacks.Load(group); lacks {
			return nil, errors.New("the program's interpreter is not installed")
		}
		return factory(ctx)
	}
}
