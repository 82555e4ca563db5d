package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/storage"
)

// ReadLineage returns the content of lineage.json, which is empty until the node has met another at level.Lineage.
func (d *Dir) ReadLineage() (lineage.Record, error) {
	r, err := readWithCopy(d.join(lineageFile), func(path string) (r lineage.Record, err error) {
		err = storage.ReadJSON(d.fs, path, &r)
		return r, err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return lineage.Record{}, nil
	case err != nil:
		return lineage.Record{}, fmt.Errorf("%w; without it, the other nodes take this one for a copy of itself: if the file is lost for good, "+
			"and this data directory is no copy, 'diarchy node accept' writes a new one", err)
	}
	return r, nil
}

// WriteLineage replaces lineage.json.
func (d *Dir) WriteLineage(r lineage.Record) error { return d.writeWithCopy(d.join(lineageFile), r) }

// Accept is framework.AcceptDataDir.
func (d *Dir) Accept(now time.Time) (name string, err error) {
	if _, err := d.fs.Stat(d.join(nodeFile)); err != nil { // Lock would create the directory
		return "", engine.ErrInvalid.Because("%s is not a node's data directory: %s", d.path, err)
	}
	if err := d.Lock(); err != nil {
		return "", err
	}
	defer d.Unlock()
	node, err := d.loadNodeRecord()
	if err != nil {
		return "", err
	}
	stored, err := d.ReadLineage()
	if err != nil {
		d.log.Warn("a file is written anew", "err", err)
	}
	return node.Name, d.changeLineage(stored.Accepted(now))
}

// noteRecovered lets a recovered replica open in a directory that was found to be a copy.
func (d *Dir) noteRecovered(group engine.UUID, now time.Time) error {
	stored, err := d.ReadLineage()
	if err != nil || stored.Refusal == nil { // the node's start reports the error
		return nil
	}
	return d.changeLineage(stored.Recovered(group, now))
}

// changeLineage is WriteLineage for a command, which may run as another user than the node.
func (d *Dir) changeLineage(r lineage.Record) error {
	err := d.WriteLineage(r)
	if path := d.join(lineageFile); err == nil && d.fs == storage.OS { // only real files have owners
		err = errors.Join(giveToOwnerOf(d.join(nodeFile), path), giveToOwnerOf(d.join(nodeFile), path+copySuffix))
	}
	if err != nil {
		return fmt.Errorf("%w; repeat the command", err)
	}
	return nil
}
