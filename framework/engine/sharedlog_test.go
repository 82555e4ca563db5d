package engine_test

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

func TestSharedLogIsOnlyForTheDirectoryThatTheNodeKnows(t *testing.T) {
	type uncomparable struct {
		*memfs.FS
		_ []int
	}
	log := sharedlog.New(sharedlog.Config{})
	for name, wrap := range map[string]func(*engine.Config){
		"":                    func(*engine.Config) {},
		"another directory":   func(c *engine.Config) { c.Dir += "/inner" },
		"another file system": func(c *engine.Config) { c.FS = uncomparable{FS: memfs.New()} },
	} {
		c := engine.Config{Dir: "replica"}
		c.SetSharedLog(log)
		if wrap(&c); (c.SharedLog() == log) != (name == "") {
			t.Errorf("with %q, the engine gets %v", name, c.SharedLog())
		}
	}
}
