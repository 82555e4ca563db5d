package plugins

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// Start starts a machine from a program that is not configured, and that "write" provides. The Spec needs a
// SHA256, and its Path is only what the process is called. The process runs a copy of its own, which Start
// checks while it writes it, and which goes when the process ends.
func (h *Host) Start(ctx context.Context, s Spec, group string, write func(io.Writer) error) (fsm.Machine, error) {
	s.setDeadlines()
	dir, err := h.dirFor(s)
	if err != nil {
		return nil, err
	}
	program := staged{path: filepath.Join(dir, "program"), sha256: strings.ToLower(s.SHA256), own: true}
	var p *process
	if err = writeChecked(program, write); err == nil && s.User != "" {
		err = makeReadable(dir)
	}
	if err == nil {
		p, err = h.prepare(s, group, program)
	}
	if err != nil {
		return nil, &Error{Plugin: s.ID(), Err: errors.Join(err, os.RemoveAll(dir))}
	}
	if err := p.start(ctx); err != nil {
		return nil, err
	}
	return &instance{Client: p.machine, process: p}, nil
}

// dirFor makes a directory that only the host writes to.
func (h *Host) dirFor(s Spec) (string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return "", &Error{Plugin: s.ID(), Err: errHostClosed}
	}
	if err := errors.Join(s.checkLimits(), h.admit([]Spec{s})); err != nil {
		return "", err
	}
	return os.MkdirTemp(h.dir.path, "given")
}

func writeChecked(program staged, write func(io.Writer) error) error {
	f, err := os.OpenFile(program.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o500)
	if err != nil {
		return err
	}
	hash := sha256.New()
	if err := errors.Join(write(io.MultiWriter(f, hash)), f.Close()); err != nil {
		return err
	}
	if sum := hex.EncodeToString(hash.Sum(nil)); sum != program.sha256 {
		return fmt.Errorf("wrong checksum: the program's SHA-256 is %s, not %q; it was not run", sum, program.sha256)
	}
	return nil
}
