package agent

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
)

// Only root may read the environment of a process that is not dumpable. The test cannot try it,
// because it may run as root.
func TestANodeWithPluginsIsPrivate(t *testing.T) {
	dir, err := shorttemp.Mkdir("")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	defer func() { _ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) }()
	plugin := config.Plugin{Name: "p", Path: dir + "/p", SHA256: sumOfText(t, dir+"/p", "#!/bin/sh\n")}
	dumpable := func() bool {
		is, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
		return err != nil || is != 0
	}
	o := optionsOfCluster(t, 1)[0]
	o.Config.DataDir = dir + "/first"
	a := start(t, o)
	if !dumpable() {
		t.Error("a node without plugins leaves no core dump")
	}
	withPlugin := *o.Config
	withPlugin.Plugins = []config.Plugin{plugin}
	if a.Reload(&withPlugin); dumpable() {
		t.Error("a plugin that was added can read the node")
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	o = optionsOfCluster(t, 1)[0]
	o.Config.DataDir, o.Config.Plugins = dir+"/second", withPlugin.Plugins
	if start(t, o); dumpable() {
		t.Error("a plugin can read the node")
	}
}
