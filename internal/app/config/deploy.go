package config

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/system/shebang"
)

// Deploy lets the node run programs that 'diarchy deploy' sends.
type Deploy struct {
	// SignersFile has the keys that may sign them. Without it the node takes none.
	SignersFile string
	// Python and Node are the paths of the interpreters; "" for the usual ones.
	Python, Node string
	// ReadPaths has further files and directories that the programs may read. Unconfined lets them reach all that their user can.
	ReadPaths  []string
	Unconfined bool
	// Process has the user, the environment, the deadlines and the limits of all of them.
	Process Plugin
}

func (k *checker) deploy() {
	d := k.c.Deploy
	if d.SignersFile == "" {
		for path := range k.c.Where {
			if strings.HasPrefix(path, "deploy.") && path != "deploy.signers_file" {
				k.warn(path, "has no effect without deploy.signers_file")
			}
		}
		return
	}
	if d.Unconfined && d.Process.User == "" {
		k.warn("deploy.unconfined", "is set without deploy.user: whoever deploys a program can do all that this node can, and read its keys and all its groups' data")
	}
	for _, path := range d.ReadPaths {
		if !filepath.IsAbs(path) {
			k.refuse("deploy.read_paths", "has %q: expected absolute paths", path)
		} else if _, err := os.Stat(path); err != nil {
			k.warn("deploy.read_paths", "has %q: %s", path, Reason(err))
		}
	}
	for setting, path := range map[string]string{"deploy.python": d.Python, "deploy.node": d.Node} {
		if path != "" && !filepath.IsAbs(path) {
			k.refuse(setting, "= %q: expected an absolute path", path)
		} else if _, err := exec.LookPath(path); path != "" && err != nil {
			k.warn(setting, "= %q is not a program on this machine: programs in its language cannot start", path)
		} else if shebang.Of(path).Interpreter != "" && !d.Unconfined && len(d.ReadPaths) == 0 {
			k.warn(setting, "= %q is a script, and confined builds may be unable to read what it runs: name the interpreter itself, or set deploy.read_paths", path)
		}
	}
	for setting, d := range map[string]time.Duration{"deploy.batch_deadline": d.Process.BatchDeadline, "deploy.load_deadline": d.Process.LoadDeadline} {
		if d != 0 && d < deadlineMin {
			k.refuse(setting, "= %s: expected %s or more", d, deadlineMin)
		}
	}
}

// HasSecrets reports whether the node has a key, a token, or access to a backup store.
func (c *Config) HasSecrets() bool {
	for _, f := range c.secretFiles() {
		if f.file != "" {
			return true
		}
	}
	return strings.HasPrefix(c.Backup.To, "s3://")
}

// PrivatePaths returns what deployed programs must not read, wherever it is: the node's data, backups, secrets and configuration
// files, which may have secrets for plugins.
func (c *Config) PrivatePaths() []string {
	paths := []string{c.DataDir}
	if !strings.HasPrefix(c.Backup.To, "s3://") {
		paths = append(paths, c.Backup.To)
	}
	for _, f := range c.secretFiles() {
		paths = append(paths, f.file)
	}
	places := slices.Collect(maps.Values(c.Where))
	for _, p := range c.Plugins {
		places = append(places, p.At)
	}
	for _, at := range places {
		if at.Line > 0 {
			paths = append(paths, at.File)
		}
	}
	slices.Sort(paths)
	return slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return path == "" })
}
