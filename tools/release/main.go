// Command release builds the files of a release: archives for each system, Debian packages,
// container images, the Python wheel and the npm archive, with their checksums and bills of materials.
//
// The result depends only on the commit and the version of Go, so anybody can repeat it
// and compare SHA256SUMS.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// platforms are GOOS/GOARCH.
var platforms = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64", "windows/amd64", "windows/arm64"}

func main() {
	source := flag.String("source", ".", "directory of the checkout")
	out := flag.String("out", "dist", "directory for the release; files of earlier releases are removed")
	only := flag.String("only", strings.Join(platforms, ","), "platforms to build, separated by commas")
	flag.Parse()
	if err := run(*source, *out, strings.Split(*only, ",")); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// target is one platform of a release.
type target struct {
	*release
	os, arch string
	program  string // path of the built program
	notices  []byte // licences of everything that is linked into the program
}

func run(source, out string, only []string) error {
	r, err := open(source, out)
	if err != nil {
		return err
	}
	defer os.RemoveAll(r.work)
	if err := r.warnOfToolchain(); err != nil {
		return err
	}
	if err := r.buildBOMTool(); err != nil {
		return fmt.Errorf("tool for bills of materials: %w", err)
	}
	if err := r.writeNPM(); err != nil {
		return fmt.Errorf("npm archive, which needs Node 20 or later and npm: %w", err)
	}
	for _, p := range only {
		if !slices.Contains(platforms, p) {
			return fmt.Errorf("unknown platform %q: expected some of %s", p, strings.Join(platforms, ", "))
		}
		system, arch, _ := strings.Cut(p, "/")
		if err := r.publish(&target{release: r, os: system, arch: arch}); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
	}
	if _, err := r.output(plainBuild, "go", "run", "./sdks/python/internal/wheel", r.version, r.out); err != nil {
		return fmt.Errorf("wheel: %w", err)
	}
	return r.writeSums()
}

func (r *release) publish(t *target) error {
	if err := t.build(); err != nil {
		return fmt.Errorf("build: %w", err)
	}
	var err error
	if t.notices, err = r.noticesOf(t.program); err != nil {
		return fmt.Errorf("licences: %w", err)
	}
	steps := []func() error{t.writeArchive, t.writeBOM}
	if t.os == "linux" {
		steps = append(steps, t.writePackage, t.writeImage)
	}
	errs := make([]error, len(steps))
	done := make(chan struct{})
	for i, step := range steps { // in parallel, because each step mostly compresses, on one core
		go func() { errs[i] = step(); done <- struct{}{} }()
	}
	for range steps {
		<-done
	}
	return errors.Join(errs...)
}

// name returns the path of a file in the release, such as diarchy-0.1.0-linux-amd64.tar.gz.
func (t *target) name(suffix string) string {
	return filepath.Join(t.out, fmt.Sprintf("diarchy-%s-%s-%s%s", t.version, t.os, t.arch, suffix))
}
