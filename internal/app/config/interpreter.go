package config

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// interpreter warns about a plugin whose interpreter is missing. That is no error: the node's other groups work,
// and its replicas start the plugin as soon as the interpreter is there.
func (k *checker) interpreter(p *Plugin) {
	path := interpreterOf(p.Path)
	if !filepath.IsAbs(path) {
		return
	}
	if _, err := exec.LookPath(path); err != nil {
		k.ps.warn(p.at, "plugin %q cannot start on this machine, which lacks its interpreter %s: install that, or build the plugin with another --interpreter", p.label(), path)
	}
}

// interpreterOf returns the program that a script names after "#!", or "".
func interpreterOf(script string) string {
	f, err := os.Open(script)
	if err != nil {
		return "" // the check of the checksum reports it
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, 4096))
	line, _, _ := bytes.Cut(head, []byte("\n"))
	line, isScript := bytes.CutPrefix(line, []byte("#!"))
	if words := bytes.Fields(line); isScript && len(words) > 0 {
		return string(words[0])
	}
	return ""
}
