package config

import (
	"os/exec"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/base/system/shebang"
)

// interpreter warns about a plugin whose interpreter is missing. That is no error: the node's other groups work,
// and its replicas start the plugin as soon as the interpreter is there.
func (k *checker) interpreter(p *Plugin) {
	path := shebang.Of(p.Path).Interpreter
	if !filepath.IsAbs(path) {
		return
	}
	if _, err := exec.LookPath(path); err != nil {
		k.ps.Warn(p.At, "plugin %q cannot start on this machine, which lacks its interpreter %s: install that, or build the plugin with another --interpreter", p.Label(), path)
	}
}
