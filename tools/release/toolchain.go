package main

import (
	"fmt"
	"go/version"
	"os"
	"strings"
)

// soundGo is the first version of Go without the faults that toolchainWarning names.
const soundGo = "go1.26.9"

// warnOfToolchain asks the go command in the checkout, which need not be the one that built this tool.
func (r *release) warnOfToolchain() error {
	v, err := r.output(plainBuild, "go", "env", "GOVERSION")
	fmt.Fprint(os.Stderr, toolchainWarning(string(v)))
	return err
}

// toolchainWarning returns a line if a release should not be built with this version of Go.
func toolchainWarning(goVersion string) string {
	v, _, _ := strings.Cut(strings.TrimSpace(goVersion), " ")
	if !version.IsValid(v) || version.Compare(v, soundGo) >= 0 {
		return ""
	}
	return fmt.Sprintf("release: warning: the HTTP/2 server of %s has faults that a client can reach without a token "+
		"(GO-2026-6603, -6611, -6612, -6617): build what you publish with %s or later\n", v, soundGo)
}
