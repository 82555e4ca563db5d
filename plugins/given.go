package plugins

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

// copyLinger is how long a given program's copy outlasts its last process. It is longer than the pause before a
// lost machine is started again, so that needs no room on the disk.
const copyLinger = time.Minute

// givenPrefix begins the directory of such a copy, and its checksum follows.
const givenPrefix = "given-"

// Start starts a machine from a program that is not configured, and that "write" provides. The Spec needs a
// SHA256, and its Path is only what the process is called. Processes of one program share a copy, which Start
// checks each time, and writes if necessary.
func (h *Host) Start(ctx context.Context, s Spec, group string, write func(io.Writer) error) (fsm.Machine, error) {
	s.setDeadlines()
	program, err := h.holdCopy(s)
	if err != nil {
		return nil, err
	}
	if program.path = h.findCopy(program.sha256); program.path == "" {
		err = h.places.use(s, 0, func(dir string) error {
			program.path = filepath.Join(dir, givenName(program.sha256))
			return writeCopy(dir, program, write)
		})
	}
	if err == nil && s.User != "" {
		err = makeReadable(filepath.Dir(program.path))
	}
	var p *process
	if err == nil {
		p, err = h.prepare(s, group, program)
	}
	if err != nil {
		h.releaseCopy(program)
		return nil, &Error{Plugin: s.ID(), Err: err}
	}
	if err := p.start(ctx, stateDirsOf(ctx)); err != nil {
		return nil, err
	}
	return &instance{Client: p.machine, process: p}, nil
}

// givenName is the path of a program's copy within a run directory.
func givenName(sum string) string { return filepath.Join(givenPrefix+url.PathEscape(sum), "program") }

// findCopy returns the path of an intact copy, or "".
func (h *Host) findCopy(want string) string {
	for _, path := range h.places.paths(givenName(want)) {
		if sum, err := filehash.SHA256(path); err == nil && sum == want {
			return path
		}
	}
	return ""
}

// holdCopy makes a program's copies stay until releaseCopy. The result has no path yet.
func (h *Host) holdCopy(s Spec) (staged, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return staged{}, &Error{Plugin: s.ID(), Err: errHostClosed}
	}
	if err := errors.Join(s.checkLimits(), h.admit([]Spec{s})); err != nil {
		return staged{}, err
	}
	sum := strings.ToLower(s.SHA256)
	h.given[sum]++
	return staged{sha256: sum, given: true}, nil
}

func (h *Host) releaseCopy(program staged) {
	time.AfterFunc(h.linger, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.given[program.sha256]--; h.given[program.sha256] > 0 {
			return
		}
		delete(h.given, program.sha256)
		for _, path := range h.places.paths(givenName(program.sha256)) {
			_ = os.RemoveAll(filepath.Dir(path)) // or else Close does
		}
	})
}

func writeCopy(dir string, program staged, write func(io.Writer) error) error {
	fresh, err := os.MkdirTemp(dir, "new")
	if err != nil {
		return err
	}
	defer os.RemoveAll(fresh)
	name := filepath.Base(program.path)
	if sum, err := writeHashed(filepath.Join(fresh, name), 0o500, write); err != nil {
		return err
	} else if sum != program.sha256 {
		return fmt.Errorf("wrong checksum: the program's SHA-256 is %s, not %q; it was not run", sum, program.sha256)
	}
	return moveInto(fresh, filepath.Dir(program.path), []string{name})
}
