package discovery

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// promiseFile stores a node's Agreement. The safety argument in bootstrap.go depends on
// it. So an unreadable file is an error and is never treated as empty.
type promiseFile struct {
	fs   storage.FS
	path string
}

const (
	promiseName   = "bootstrap.json"
	promiseFormat = 1
)

func promiseIn(fsys storage.FS, dir string) promiseFile {
	return promiseFile{fsys, filepath.Join(dir, promiseName)}
}

// promiseRecord is the content of the file. Check detects damage: it is a checksum of the
// other fields.
type promiseRecord struct {
	Format  int           `json:"format"`
	Node    engine.UUID   `json:"node"`
	Phase   string        `json:"phase"`
	Set     []engine.UUID `json:"set,omitempty"`
	Cluster *engine.UUID  `json:"cluster,omitempty"`
	Check   string        `json:"check"`
}

func (r *promiseRecord) check() string {
	c := *r
	c.Check = ""
	b, _ := json.Marshal(c) // these field types always marshal
	h := sha256.Sum256(b)
	return hex.EncodeToString(h[:8])
}

// save stores the promise and returns when it is durable.
func (f promiseFile) save(node engine.UUID, a Agreement) error {
	r := promiseRecord{Format: promiseFormat, Node: node, Phase: a.Phase.String(), Set: a.Set}
	if a.Phase == PhaseFormed {
		r.Cluster = &a.Cluster
	}
	r.Check = r.check()
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := storage.WriteFile(f.fs, f.path, append(b, '\n')); err != nil {
		return fmt.Errorf("save the bootstrap promise in %s: %w", f.path, err)
	}
	return nil
}

// load returns the promise that the given node has stored, or an empty one if there is no file.
func (f promiseFile) load(node engine.UUID) (Agreement, error) {
	text, err := readSmallFile(f.fs, f.path, sourceBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return Agreement{}, nil
	}
	if err != nil {
		return Agreement{}, fmt.Errorf("read the bootstrap promise: %w", err)
	}
	a, err := parsePromise([]byte(text), node)
	if err != nil {
		return Agreement{}, engine.ErrConflict.Because("%s: %v: this node may have promised to form a cluster with others, and ignoring that promise could create two clusters; "+
			"restore the file. Or, if no node has formed a cluster with this one, start this node once with --force-new", f.path, err)
	}
	return a, nil
}

func parsePromise(b []byte, node engine.UUID) (Agreement, error) {
	var r promiseRecord
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&r); err != nil {
		return Agreement{}, fmt.Errorf("damaged: %w", err)
	}
	if r.Format != promiseFormat {
		return Agreement{}, fmt.Errorf("it has format %d; this version reads format %d", r.Format, promiseFormat)
	}
	if r.Check != r.check() {
		return Agreement{}, errors.New("damaged: the checksum does not match")
	}
	if r.Node != node {
		return Agreement{}, fmt.Errorf("it belongs to node %s; this is node %s", r.Node, node)
	}
	a := Agreement{Set: r.Set}
	for a.Phase.String() != r.Phase {
		if a.Phase++; a.Phase > PhaseFormed {
			return Agreement{}, fmt.Errorf("damaged: unknown phase %q", r.Phase)
		}
	}
	if r.Cluster != nil {
		a.Cluster = *r.Cluster
	}
	return a, nil
}

// remove deletes the promise, for --force-new.
func (f promiseFile) remove() error {
	err := f.fs.Remove(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, f.fs.SyncDir(filepath.Dir(f.path)))
}
