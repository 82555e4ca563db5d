package config

import (
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Deploy lets the node run programs that 'diarchy deploy' sends.
type Deploy struct {
	// SignersFile has the keys that may sign them. Without it the node takes none.
	SignersFile string
	// Python and Node are the paths of the interpreters; "" for the usual ones.
	Python, Node string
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
	if d.Process.User == "" {
		k.warn("deploy.signers_file", "is set without deploy.user: whoever deploys a program can do all that this node can, and read its keys and all its groups' data")
	}
	for setting, path := range map[string]string{"deploy.python": d.Python, "deploy.node": d.Node} {
		if path != "" && !filepath.IsAbs(path) {
			k.refuse(setting, "= %q: expected an absolute path", path)
		} else if _, err := exec.LookPath(path); path != "" && err != nil {
			k.warn(setting, "= %q is not a program on this machine: programs in its language cannot start", path)
		}
	}
	for setting, d := range map[string]time.Duration{"deploy.batch_deadline": d.Process.BatchDeadline, "deploy.load_deadline": d.Process.LoadDeadline} {
		if d != 0 && d < deadlineMin {
			k.refuse(setting, "= %s: expected %s or more", d, deadlineMin)
		}
	}
}
