package replica

import (
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/machine/versions"
)

// checkVersion refuses a backup that the group's machine might misread without an error.
func checkVersion(machine string, info *statefile.Info) error {
	if versions.Reads(machine, info.MachineVersion) {
		return nil
	}
	return engine.ErrUnsupported.Because("version %q of machine %q wrote the backup, and the group runs version %q, which may misread it; nothing was changed. "+
		"Change the group to version %[1]q with 'diarchy deploy' or 'diarchy group upgrade', or restore with --any-version (HTTP: any_version=true) if version %[3]q can read it",
		info.MachineVersion, info.MachineName, machine)
}
