package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// buildBOMTool downloads and compiles cyclonedx-gomod, which then runs without the network. The bill of
// materials contains the tool's checksum, so the tool must not depend on this computer's settings.
func (r *release) buildBOMTool() error {
	r.bomTool = filepath.Join(r.work, "cyclonedx-gomod")
	_, err := r.output(plainBuild, "go", "build", "-C", "tools/release", "-trimpath", "-buildvcs=false", "-ldflags=-s -w",
		"-o", r.bomTool, "github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod")
	return err
}

// writeBOM writes the bill of materials: each module in the program, with its licence.
func (t *target) writeBOM() error {
	cmd := exec.Command(t.bomTool, "bin", "-json", "-std", "-licenses", "-noserial", "-notimestamp",
		"-version", t.version, "-output", t.name(".cdx.json"), t.program)
	cmd.Dir = t.source
	// The tool must not search the network for Diarchy's own module, which it would not find. The
	// build has already downloaded all other modules, and has checked them against go.sum.
	cmd.Env = append(os.Environ(), "GOFLAGS=", "GOPROXY=off", "GOSUMDB=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("bill of materials: %w\n%s", err, out)
	}
	return nil
}
