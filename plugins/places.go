package plugins

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/internal/base/files/diskspace"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/storage"
)

// sparePrefix begins the name of a run directory among the system's temporary files.
const sparePrefix = "diarchy-run-"

// places are the directories for copies of programs and for sockets. The first is the configured one. The others are spares
// among the system's temporary files, and are made only when those before them are full or gone: a node on a full disk must
// serve reads, and needs its state machines to free space. The methods are safe for concurrent use.
type places struct {
	log *slog.Logger

	mu     sync.Mutex
	all    []*place
	closed bool
}

type place struct {
	base    string // Options.RunDir, or the directory in which a spare is made
	isSpare bool
	dir     *runDir // nil until it is needed
}

func newPlaces(configured string, log *slog.Logger) *places {
	p := &places{log: log, all: []*place{{base: configured}}}
	for _, parent := range shorttemp.Parents(sparePrefix) {
		p.all = append(p.all, &place{base: parent, isSpare: true})
	}
	return p
}

// removeAbandoned removes what killed hosts have left.
func (p *places) removeAbandoned() {
	removeAbandoned(p.all[0].base)
	for _, spare := range p.all[1:] {
		for _, base := range glob.In(spare.base, sparePrefix+"*") {
			if info, err := os.Lstat(base); err == nil && info.IsDir() && ownedByUs(info) && removeAbandoned(base) {
				_ = os.Remove(base)
			}
		}
	}
}

var errRunDirGone = errors.New("the run directory was deleted")

// use calls a function with one directory after the other, until it does not fail for lack of space. Directories that
// have so many free bytes come first.
func (p *places) use(s Spec, bytes uint64, create func(dir string) error) (first error) {
	for _, at := range p.byRoom(bytes) {
		dir, err := p.open(at, s)
		isUnusable := err != nil && at.isSpare || errors.Is(err, errRunDirGone)
		if err == nil {
			err = create(dir)
		}
		if !isUnusable && !storage.IsFull(err) {
			return err
		}
		first = cmp.Or(first, err)
	}
	return fmt.Errorf("%w; no temporary directory has room either: free some space, or set TMPDIR", first)
}

func (p *places) byRoom(bytes uint64) []*place {
	var roomy, tight []*place
	for _, at := range p.all {
		if free, _, known := diskspace.Of(at.base); known && free < bytes {
			tight = append(tight, at)
		} else {
			roomy = append(roomy, at)
		}
	}
	return slices.Concat(roomy, tight)
}

// open returns a directory that the plugin's account may enter.
func (p *places) open(at *place, s Spec) (path string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isGone := at.dir != nil && !at.dir.lockExists()
	switch {
	case p.closed:
		return "", errHostClosed
	case isGone && !at.isSpare: // making it again would also make a deleted data directory again
		return "", errRunDirGone
	case at.dir == nil && !at.isSpare:
		at.dir, err = openRunDir(at.base)
	case at.dir == nil || isGone: // the system cleans its temporary files
		_ = at.close()
		if at.dir, err = openSpare(at.base); err == nil {
			p.log.Warn("plugins run from a temporary directory, because their usual one is full or gone", "dir", at.dir.path)
		}
	}
	if err != nil {
		return "", err
	}
	return at.dir.path, at.dir.admit(s)
}

func openSpare(parent string) (*runDir, error) {
	base, err := os.MkdirTemp(parent, sparePrefix)
	if err != nil {
		return nil, err
	}
	dir, err := openRunDir(base)
	if err != nil {
		_ = os.RemoveAll(base)
	}
	return dir, err
}

// paths returns a name's path in each directory that is in use.
func (p *places) paths(name string) (paths []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, at := range p.all {
		if at.dir != nil {
			paths = append(paths, filepath.Join(at.dir.path, name))
		}
	}
	return paths
}

// close removes the directories.
func (p *places) close() (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, at := range p.all {
		err = errors.Join(err, at.close())
	}
	return err
}

func (at *place) close() error {
	dir := at.dir
	at.dir = nil
	err := dir.close()
	if dir != nil && at.isSpare {
		_ = os.Remove(filepath.Dir(dir.path)) // it may be gone already
	}
	return err
}
