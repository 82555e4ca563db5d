package eras

import "github.com/diarchy/diarchy/framework/engine"

// CheckFiles implements engine.FileChecker, for any engine. It checks the present era.
func (l *Log) CheckFiles() error {
	e := l.row.Load().now
	c, ok := e.engine.(engine.FileChecker)
	if !ok {
		return nil
	}
	err := c.CheckFiles()
	if l.row.Load().now != e { // the files of an era that has ended are removed
		return nil
	}
	return err
}
