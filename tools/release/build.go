package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// release is the state of one run of this command.
type release struct {
	source, out, work string
	bomTool           string    // path of the program that writes bills of materials
	version           string    // as 'diarchy version' prints it: "0.1.0" or "0.1.0-dev+1c9bfe5a"
	time              time.Time // time of the commit; all files in the release get this time
}

func open(source, out string) (*release, error) {
	source, err := filepath.Abs(source)
	if err != nil {
		return nil, err
	}
	if out, err = filepath.Abs(out); err != nil {
		return nil, err
	}
	if err := clear(out); err != nil {
		return nil, err
	}
	work, err := os.MkdirTemp("", "release")
	if err != nil {
		return nil, err
	}
	r := &release{source: source, out: out, work: work}
	if err := r.clone(); err != nil {
		return nil, errors.Join(err, os.RemoveAll(work))
	}
	if err := r.identify(); err != nil {
		return nil, errors.Join(err, os.RemoveAll(work))
	}
	return r, nil
}

// clone copies the commit that is checked out, without uncommitted changes. The copy is
// also needed if the source is a git worktree: the go command does not find the commit and
// its tags in a worktree.
func (r *release) clone() error {
	if changes, err := r.output(nil, "git", "status", "--porcelain"); err != nil {
		return err
	} else if len(changes) > 0 {
		fmt.Fprintf(os.Stderr, "release: these changes are not committed, and so not in the release:\n%s", changes)
	}
	commit, err := r.output(nil, "git", "rev-parse", "HEAD")
	if err != nil {
		return err
	}
	copied := filepath.Join(r.work, "source")
	if _, err := r.output(nil, "git", "clone", "--quiet", "--shared", "--no-checkout", r.source, copied); err != nil {
		return err
	}
	r.source = copied
	_, err = r.output(nil, "git", "checkout", "--quiet", "--detach", strings.TrimSpace(string(commit)))
	return err
}

// identify finds the time of the commit, and the version: it builds diarchy and runs
// 'diarchy version'.
func (r *release) identify() error {
	seconds, err := r.output(nil, "git", "log", "-1", "--format=%ct")
	if err != nil {
		return err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(seconds)), 10, 64)
	if err != nil {
		return err
	}
	r.time = time.Unix(n, 0).UTC()

	t := &target{release: r, os: runtime.GOOS, arch: runtime.GOARCH}
	if err := t.build(); err != nil {
		return err
	}
	text, err := r.output(nil, t.program, "version", "-o", "json")
	if err != nil {
		return err
	}
	var v struct{ Version, Commit string }
	if err := json.Unmarshal(text, &v); err != nil {
		return err
	}
	r.version = v.Version
	if strings.HasSuffix(v.Version, "-dev") {
		r.version += "+" + v.Commit[:min(len(v.Commit), 8)]
	}
	return nil
}

// clear removes the files of an earlier release, and refuses a directory with other files.
func clear(out string) error {
	old, err := os.ReadDir(out)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, f := range old {
		if !f.Type().IsRegular() || f.Name() != sumsName && !strings.HasPrefix(f.Name(), "diarchy") {
			return fmt.Errorf("%s contains %s, which is not part of a release: choose another directory", out, f.Name())
		}
	}
	if err := os.RemoveAll(out); err != nil {
		return err
	}
	return os.MkdirAll(out, 0o755)
}

// plainBuild is the environment that turns this computer's settings of the go command off.
var plainBuild = []string{"CGO_ENABLED=0", "GOFLAGS=", "GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off"}

// build compiles the program. The result does not depend on this computer's settings.
func (t *target) build() error {
	t.program = filepath.Join(t.work, t.os+"-"+t.arch, "diarchy")
	if t.os == "windows" {
		t.program += ".exe"
	}
	_, err := t.output(append([]string{"GOOS=" + t.os, "GOARCH=" + t.arch}, plainBuild...),
		"go", "build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", t.program, "./cmd/diarchy")
	return err
}

// output runs a command in the checkout.
func (r *release) output(env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = r.source, append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
	}
	return out, nil
}

const sumsName = "SHA256SUMS"

// writeSums writes the checksums of all files, for 'sha256sum -c'.
func (r *release) writeSums() error {
	files, err := os.ReadDir(r.out) // sorted
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, e := range files {
		f, err := os.Open(filepath.Join(r.out, e.Name()))
		if err != nil {
			return err
		}
		h := sha256.New()
		_, err = io.Copy(h, f)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", h.Sum(nil), e.Name())
	}
	return os.WriteFile(filepath.Join(r.out, sumsName), []byte(sums.String()), 0o644)
}
