package engine

import (
	"reflect"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// sharedLog is a node's shared log, with the place to which the node applies it after a crash.
type sharedLog struct {
	log *sharedlog.Log
	fs  storage.FS
	dir string
}

// SetSharedLog lets the replica in the present Dir and FS use the node's shared log. The caller must call
// Driver.ApplyBacklog for that place after a crash.
func (c *Config) SetSharedLog(log *sharedlog.Log) { c.shared = sharedLog{log, c.FS, c.Dir} }

// SharedLog returns the log through which the replica may share its syncs with the node's other replicas, or nil.
// It is nil if a wrapper of the driver has changed Dir or FS, because the node could then not apply the log.
func (c *Config) SharedLog() *sharedlog.Log {
	isSameFS := c.FS == nil && c.shared.fs == nil || reflect.ValueOf(c.FS).Comparable() && c.FS == c.shared.fs
	if c.Dir == "" || c.Dir != c.shared.dir || !isSameFS {
		return nil
	}
	return c.shared.log
}
