package replica

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

// staging stores the payloads of restores, by their hash. The replica's temporary files are there too.
type staging struct {
	budget *TempBudget
	fs     storage.FS
	dir    string
	mu     sync.Mutex
	used   map[[32]byte]engine.Position // position of the newest restore entry with this payload
}

const stagingTemp = "tmp-"

func newStaging(h home, budget *TempBudget) (*staging, error) {
	s := &staging{budget: budget, fs: h.fs, dir: h.path("staged"), used: map[[32]byte]engine.Position{}}
	if err := storage.MkdirAll(s.fs, s.dir, 0o700); err != nil {
		return s, err
	}
	files, err := s.fs.List(s.dir)
	for _, f := range files {
		if strings.HasPrefix(f.Name(), stagingTemp) {
			_ = s.fs.Remove(filepath.Join(s.dir, f.Name())) // an earlier process was still writing it
		}
	}
	return s, err
}

func (s *staging) path(hash [32]byte) string {
	return filepath.Join(s.dir, hex.EncodeToString(hash[:]))
}

func (s *staging) temp(kind tempKind) (*tempFile, error) {
	stream, err := storage.CreateTemp(s.fs, s.dir, stagingTemp)
	if err != nil {
		return nil, err
	}
	return &tempFile{budget: s.budget, kind: kind, fs: s.fs, stream: stream}, nil
}

func (s *staging) open(hash [32]byte) (*storage.Stream, error) {
	return storage.Open(s.fs, s.path(hash))
}

// openWhole opens a payload after checking all its bytes. A damaged file is removed
// and reported as missing.
func (s *staging) openWhole(hash [32]byte) (*storage.Stream, error) {
	f, err := s.open(hash)
	if err != nil {
		return nil, err
	}
	sum := sha256.New()
	if _, err = io.Copy(sum, f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	switch {
	case err != nil:
	case [32]byte(sum.Sum(nil)) != hash:
		err = errors.Join(codec.Damaged("a staged payload"), fs.ErrNotExist, s.fs.Remove(f.Name()))
	default:
		return f, nil
	}
	return nil, errors.Join(err, f.Close())
}

// put stores a payload durably. The first function writes the payload and returns its hash,
// which becomes the file's name. The second function tests the payload: if it returns an
// error, nothing is stored.
func (s *staging) put(kind tempKind, fill func(io.Writer) ([32]byte, error), try func(io.Reader) error) (hash [32]byte, err error) {
	f, err := s.temp(kind)
	if err != nil {
		return hash, err
	}
	defer f.remove()
	if hash, err = fill(f); err != nil {
		return hash, f.blame(err)
	}
	if err := f.rewind(); err != nil {
		return hash, err
	}
	if err := try(f); err != nil {
		return hash, err
	}
	return hash, f.keepAs(s.path(hash))
}

// checked returns a function that can fill a payload in the method put. The returned
// function copies a payload from r and checks the payload's hash.
func checked(ctx context.Context, r io.Reader, want [32]byte) func(io.Writer) ([32]byte, error) {
	return func(w io.Writer) (got [32]byte, err error) {
		sum := sha256.New()
		from := &source{r: r}
		if err := statefile.CheckPayload(io.TeeReader(from, io.MultiWriter(statefile.Within(ctx, w), sum)), io.Discard); err != nil {
			return got, cmp.Or(from.err, err)
		}
		if copy(got[:], sum.Sum(nil)); got != want {
			return got, codec.Damaged("the payload has another hash than the restore names")
		}
		return got, nil
	}
}

// noteUse records that the log has a restore of this payload at a position.
func (s *staging) noteUse(hash [32]byte, at engine.Position) {
	s.mu.Lock()
	s.used[hash] = at
	s.mu.Unlock()
}

// discard removes a payload, unless a restore uses it.
func (s *staging) discard(hash [32]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, used := s.used[hash]; !used {
		_ = s.fs.Remove(s.path(hash)) // or else prune does
	}
}

// stagedKept is how many payloads are kept even if this replica no longer needs them: a
// replica that was down may still fetch them from this replica.
const stagedKept = 2

// prune removes old payloads. It keeps the newest payloads (stagedKept), and the payload
// of each restore that a replica may still replay.
func (s *staging) prune(snapshot, first engine.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	files, err := s.fs.List(s.dir)
	if err != nil {
		return // harmless: old payloads stay on disk until the next call
	}
	age := func(e fs.DirEntry) int64 {
		if i, err := e.Info(); err == nil {
			return i.ModTime().UnixNano()
		}
		return 0
	}
	slices.SortFunc(files, func(a, b fs.DirEntry) int { return cmp.Compare(age(b), age(a)) })
	kept := 0
	for _, f := range files {
		var hash [32]byte
		if len(f.Name()) != 2*len(hash) {
			continue // this payload is still being written
		}
		if _, err := hex.Decode(hash[:], []byte(f.Name())); err != nil {
			continue
		}
		if kept++; kept > stagedKept && s.used[hash] <= snapshot && s.used[hash] < first {
			_ = s.fs.Remove(filepath.Join(s.dir, f.Name()))
			delete(s.used, hash)
		}
	}
}

// StageRestore reads and checks an archive, stores its payload under its hash and
// describes it. The group does not change. It returns ErrUnsupported if the group's machine might
// misread the version that wrote the archive (see service.RestoreOptions).
func (g *Group) StageRestore(ctx context.Context, r io.Reader) (hash [32]byte, rep service.SnapshotReport, err error) {
	return g.a.stage(ctx, r, onGroupsMachine)
}

// StageAnyVersion works like StageRestore, but takes an archive of any version of the machine.
func (g *Group) StageAnyVersion(ctx context.Context, r io.Reader) (hash [32]byte, rep service.SnapshotReport, err error) {
	return g.a.stage(ctx, r, whateverItsVersion)
}

// trial says on which machine a payload is tried.
type trial uint8

const (
	onGroupsMachine    trial = iota // which must be able to read the payload's version
	whateverItsVersion              // on the group's machine too
	afterTheLeader                  // likewise; the leader has tried it already
	// onItsOwnMachine is for another replica's state, which names its machine as a snapshot does. This replica
	// may have missed an upgrade.
	onItsOwnMachine
)

func (s *shared) stage(ctx context.Context, r io.Reader, how trial) (hash [32]byte, rep service.SnapshotReport, err error) {
	var meta statefile.BackupInfo
	kind := tempRestore
	if how == onItsOwnMachine {
		kind = tempAccepted
	}
	hash, err = s.staged.put(kind, func(w io.Writer) (h [32]byte, err error) {
		meta, h, err = statefile.ReadBackup(r, statefile.Within(ctx, w), io.Discard)
		return h, err
	}, func(r io.Reader) error { return s.tryPayload(ctx, r, how) })
	return hash, meta.SnapshotReport, stagingError(err)
}

// StagePayload stores a payload fetched from another node, after checking it against
// hash. The leader has already accepted the payload's version.
func (g *Group) StagePayload(ctx context.Context, hash [32]byte, r io.Reader) error {
	_, err := g.a.staged.put(tempAccepted, checked(ctx, r, hash), func(r io.Reader) error { return g.a.tryPayload(ctx, r, afterTheLeader) })
	return stagingError(err)
}

// stagingError adds "nothing was changed" to an error.
func stagingError(err error) error {
	var d *codec.DamagedError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &d):
		return engine.ErrInvalid.Because("%s; nothing was changed", d)
	case engine.HappenedOf(err) == engine.No:
		return err
	}
	return engine.ErrInvalid.Because("stage the backup: %s; nothing was changed", err)
}

// OpenStaged opens a staged payload for another node to fetch.
func (g *Group) OpenStaged(hash [32]byte) (io.ReadCloser, error) {
	f, err := g.a.staged.open(hash)
	if err != nil {
		return nil, engine.ErrInvalid.Because("payload %x is not here", hash[:4])
	}
	return f, nil
}

// trialWait is how long tryPayload waits while this replica's own machine is starting.
const trialWait = 10 * time.Second

// tryPayload restores a payload into a temporary machine. So a backup that cannot be
// restored is refused before the group agrees on it.
func (s *shared) tryPayload(ctx context.Context, r io.Reader, how trial) error {
	if how == onItsOwnMachine && s.lacksState.Load() {
		return nil // there is no state to lose, and no machine to compare with
	}
	if s.aside.Load() { // there is no memory for a machine
		if how == onItsOwnMachine || how == afterTheLeader {
			return nil
		}
		return errAskAnother
	}
	wait, cancel := context.WithTimeout(ctx, trialWait)
	defer cancel()
	select { // the machine's name is known only after its start
	case <-s.loaded:
	case <-s.ctx.Done():
		return engine.ErrStopped
	case <-wait.Done():
		return engine.ErrMachineDown.Because("this replica's machine has not started yet, so the backup cannot be tried on it")
	}
	opened, machine := s.state.openedAs()
	p, err := statefile.OpenPayload(r)
	if err != nil {
		return err
	}
	defer p.Close()
	if opened.Name != p.Info.MachineName {
		return engine.ErrInvalid.Because("the backup is of machine %q, the group's machine is %q", p.Info.MachineName, opened.Name)
	}
	if err := checkVersion(opened.Version, &p.Info); err != nil && how == onGroupsMachine {
		return err
	}
	if how == onItsOwnMachine {
		machine = p.Info.Active.Name
	}
	dir, err := s.machineDirs.create(trialDirPrefix)
	if err != nil {
		return err
	}
	defer s.machineDirs.abandon(dir)()
	m, err := s.newMachine(ctx, machine)
	if err != nil {
		return fmt.Errorf("start a machine to try the backup on: %w", err)
	}
	defer m.Close()
	if _, err := m.Open(s.machineDirs.give(ctx, dir)); err != nil {
		return fmt.Errorf("open a machine to try the backup on: %w", err)
	}
	if err := restoreFrom(ctx, m, &p.Info, p, make([]byte, codec.HostHeadSize)); err != nil {
		return engine.ErrInvalid.Because("the machine cannot restore this backup: %v", err)
	}
	return nil
}

// openOrFetch opens a payload that a restore entry names. If this replica has not stored
// the payload, it fetches the payload from another member.
func (s *shared) openOrFetch(hash [32]byte) (*storage.Stream, error) {
	f, err := s.staged.openWhole(hash)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	if s.cfg.FetchPayload == nil {
		return nil, errors.New("it is not staged here, and this replica cannot fetch it")
	}
	es := s.consensus.status()
	from := []engine.NodeID{es.Leader} // the leader had the payload when it proposed the restore
	for _, m := range es.Membership.Members {
		from = append(from, m.ID)
	}
	var errs []error
	for i, id := range from {
		if id == "" || id == s.cfg.Self || slices.Contains(from[:i], id) {
			continue
		}
		if err := s.fetch(id, hash); err != nil {
			errs = append(errs, fmt.Errorf("fetch from %s: %w", id, err))
			continue
		}
		return s.staged.open(hash)
	}
	return nil, errors.Join(append(errs, errors.New("it is not staged here, and no other member could provide it"))...)
}

func (s *shared) fetch(from engine.NodeID, hash [32]byte) error {
	r, err := s.cfg.FetchPayload(s.ctx, from, hash)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = s.staged.put(tempAccepted, checked(s.ctx, r, hash), func(io.Reader) error { return nil })
	return err
}

// source keeps its first error, so that a broken connection is not reported as damaged input.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	if err != io.EOF && err != io.ErrUnexpectedEOF { // input that ends early is damaged
		s.err = cmp.Or(s.err, err)
	}
	return n, err
}
