package replica

import (
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"golang.org/x/mod/semver"
)

// readsVersion reports whether a machine must be able to restore the snapshots of another version:
// those of its own version and of older ones (see fsm.Machine). Versions such as "2" or "v1.3.0"
// have an order, and a machine without a version is the oldest. Other versions have no order.
func readsVersion(machine, wrote string) bool {
	if wrote == machine || wrote == "" {
		return true
	}
	m, w := "v"+strings.TrimPrefix(machine, "v"), "v"+strings.TrimPrefix(wrote, "v")
	return semver.IsValid(m) && semver.IsValid(w) && semver.Compare(w, m) < 0
}

// checkVersion refuses a backup that the group's machine might misread without an error.
func checkVersion(machine string, info *statefile.Info) error {
	if readsVersion(machine, info.MachineVersion) {
		return nil
	}
	return engine.ErrUnsupported.Because("version %q of machine %q wrote the backup, and the group runs version %q, which may misread it; nothing was changed. "+
		"Change the group to version %[1]q with 'diarchy deploy' or 'diarchy group upgrade', or restore with --any-version (HTTP: any_version=true) if version %[3]q can read it",
		info.MachineVersion, info.MachineName, machine)
}
