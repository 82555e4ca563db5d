package datadir

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
)

// Node says which node a data directory belongs to.
type Node struct {
	// Format is also the node's feature level. All releases that support this level can
	// read the directory; older releases refuse to start with it.
	Format int           `json:"format"`
	ID     engine.NodeID `json:"id"`
	// Name is set at the node's first start. Cluster is set when the node forms or joins a
	// cluster.
	Name    string      `json:"name,omitempty"`
	Cluster engine.UUID `json:"cluster,omitzero"`
	// System lists the first members of the system group, on founding nodes only.
	System []engine.NodeID `json:"system,omitempty"`
}

// checkName returns an error if the data directory belongs to a node of another name.
func (r Node) checkName(dir, name string) error {
	if r.Name == "" || r.Name == name {
		return nil
	}
	return engine.ErrConflict.Because("data directory %s belongs to node %q, and this node is configured as %q: set name = %q, or give this node a directory of its own",
		dir, r.Name, name, r.Name)
}

// nodeFileLostHelp tells the operator what to do when node.json is lost.
const nodeFileLostHelp = "without it the node has lost its id: restore the file, or move the data directory away, start the node with an empty one, " +
	"and give the new node its old places with 'diarchy node refill NAME'"

// Claim returns the content of node.json, and an error if the directory belongs to another node. It
// writes the file at the node's first start, and repairs it from its copy.
func (d *Dir) Claim(id engine.NodeID, name string) (Node, error) {
	r, err := d.loadNodeRecord()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r = Node{Format: dirFormat, ID: id}
	case err != nil:
		return r, err
	case r.ID != id:
		return r, engine.ErrConflict.Because("data directory %s belongs to node %s, and this is node %s: give each node a directory of its own", d.path, r.ID, id)
	}
	if err := r.checkName(d.path, name); err != nil {
		return r, err
	}
	named := r.Name != ""
	r.Name = name
	if !named || !d.copyIsEqual(d.join(nodeFile)) {
		if _, err := d.readNodeRecord(d.join(nodeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.log.Warn("a damaged file is restored from its copy", "err", err)
		}
		if err := d.WriteNode(r); err != nil && !named {
			return r, err
		}
	}
	return r, nil
}

// WriteNode replaces node.json.
func (d *Dir) WriteNode(r Node) error { return d.writeWithCopy(d.join(nodeFile), r) }

// loadNodeRecord reads node.json. In a new directory the error is fs.ErrNotExist.
func (d *Dir) loadNodeRecord() (Node, error) {
	path := d.join(nodeFile)
	r, err := readWithCopy(path, d.readNodeRecord)
	var newer *releaseError
	switch {
	case err == nil || errors.As(err, &newer):
		return r, err
	case errors.Is(err, fs.ErrNotExist) && d.isEmpty(d.join(groupsDir)):
		return r, err
	case errors.Is(err, fs.ErrNotExist):
		return r, fmt.Errorf("%s is gone, but there are replicas beside it; %s", path, nodeFileLostHelp)
	}
	return r, fmt.Errorf("%w; %s", err, nodeFileLostHelp)
}

func (d *Dir) readNodeRecord(path string) (r Node, err error) {
	if err := storage.ReadJSON(d.fs, path, &r); err != nil {
		return r, err
	}
	if r.Format > level.Max {
		return r, &releaseError{path, r.Format, level.Max}
	}
	if r.Format < level.Min {
		return r, checkFormat(path, r.Format)
	}
	if _, err := engine.ParseUUID(string(r.ID)); err != nil {
		return r, fmt.Errorf("%s is damaged: id: %w", path, err)
	}
	return r, nil
}

// NodeID returns the id of the node. In a new directory it stores a fresh one.
func (d *Dir) NodeID(fresh func() engine.UUID) (engine.NodeID, error) {
	if err := d.Lock(); err != nil {
		return "", err
	}
	defer d.Unlock()
	r, err := d.loadNodeRecord()
	if errors.Is(err, fs.ErrNotExist) {
		r = Node{Format: dirFormat, ID: engine.NodeID(fresh().String())}
		err = d.WriteNode(r)
	}
	return r.ID, err
}

// NodeName returns the name of the node, or "" if none can be read. It changes nothing.
func (d *Dir) NodeName() string {
	r, err := d.loadNodeRecord()
	if err != nil {
		return ""
	}
	return r.Name
}

// Check returns an error if a node with this name could not start here. It changes nothing.
func (d *Dir) Check(name string) error {
	if err := d.checkWritable(); err != nil {
		return err
	}
	r, err := d.loadNodeRecord()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, r.checkName(d.path, name))
}
