package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/storage"
)

// Record describes a replica that this node hosts or used to host.
type Record struct {
	Format int               `json:"format"`
	Group  service.GroupInfo `json:"group"`
	// Created is copied from catalogue.Group.Created.
	Created uint64 `json:"created,omitempty"`
	// Founders are the first members of the group; empty for a replica that joins later.
	Founders []engine.NodeID `json:"founders,omitempty"`
	// Started: the replica has run, so its directory must not be empty.
	Started bool `json:"started,omitempty"`
	// Ran has the IDs of the eras of Group, other than the first, whose engines have run here.
	Ran []uint64 `json:"ran,omitempty"`
	// FirstEra is the lowest ID of an era that this replica may found. An earlier replica on this node may have voted in
	// the eras before. It is 0 if none of those could be founded any more.
	FirstEra uint64 `json:"first_era,omitempty"`
	// Entered is the latest era whose seal this replica has seen committed, with its base. A stopped engine
	// cannot tell that, and a recovery must know.
	Entered service.Era `json:"entered,omitzero"`
	// Earlier has the eras that the record has left since the replica last had a snapshot in its own, oldest
	// first. Their directories are still there. See eras.go.
	Earlier []EarlierEra `json:"earlier,omitempty"`
	// Removed: the replica is no longer a member. Its data is kept, but it is not
	// started.
	Removed bool `json:"removed,omitempty"`
	// Recovered lists the members that the group has after 'diarchy group recover'.
	// Recovered is cleared once the catalogue has the same list.
	Recovered []engine.NodeID `json:"recovered,omitempty"`
	// Unreadable: neither group.json nor its copy can be used. The field Group then has at
	// least the group's ID, and more if the stored catalogue knows the group.
	Unreadable bool `json:"-"`
}

// WriteGroup replaces a group.json. It creates the directory if needed.
func (d *Dir) WriteGroup(r Record) error {
	dir := d.GroupPath(r.Group.ID)
	if err := errors.Join(d.mkdirTraversable(filepath.Dir(dir)), d.mkdirTraversable(dir)); err != nil {
		return fmt.Errorf("make the group's directory: %w", err)
	}
	r.Format = dirFormat
	return d.writeWithCopy(filepath.Join(dir, groupFile), r)
}

// ReadGroup reads the record of a group's replica from a data directory; nil if
// there is none.
func (d *Dir) ReadGroup(id engine.UUID) (*Record, error) {
	dir := d.GroupPath(id)
	r, err := d.readGroupRecordIn(dir, id)
	switch {
	case err == nil:
		return &r, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case d.isEmpty(filepath.Join(dir, replicaDir)):
		return nil, nil // the group's creation was interrupted
	}
	return nil, fmt.Errorf("%s is gone, but the replica's data is still there", d.groupFilePath(id))
}

// readGroupRecordIn reads the group.json in a directory, or its copy.
func (d *Dir) readGroupRecordIn(dir string, id engine.UUID) (Record, error) {
	return readWithCopy(filepath.Join(dir, groupFile), func(path string) (Record, error) { return d.readGroupRecord(path, id) })
}

// readGroupRecord reads one group.json. A zero id accepts the file of any group.
func (d *Dir) readGroupRecord(path string, id engine.UUID) (r Record, err error) {
	if err := storage.ReadJSON(d.fs, path, &r); err != nil {
		return r, err
	}
	if err := checkFormat(path, r.Format); err != nil {
		return r, err
	}
	switch {
	case r.Group.ID == (engine.UUID{}):
		return r, fmt.Errorf("%s is damaged: it names no group", path)
	case id != (engine.UUID{}) && r.Group.ID != id:
		return r, fmt.Errorf("%s belongs to another group, %q (%s): the file or its directory was moved or copied", path, r.Group.Name, r.Group.ID)
	}
	return r, nil
}

// loadGroupRecords reads all group records of a data directory. A record that cannot be
// read is marked as unreadable and does not affect the others.
func (d *Dir) loadGroupRecords() ([]Record, error) {
	entries, err := d.fs.List(d.join(groupsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the groups of the data directory: %w", err)
	}
	var out []Record
	for _, e := range entries {
		id, err := engine.ParseUUID(e.Name())
		if err != nil {
			continue
		}
		r, err := d.ReadGroup(id)
		switch {
		case err != nil:
			out = append(out, unreadableRecord(id))
		case r != nil:
			out = append(out, *r)
		}
	}
	return out, nil
}

// unreadableRecord returns a record with only the group's id, which is the directory's
// name.
func unreadableRecord(id engine.UUID) Record {
	return Record{Group: service.GroupInfo{GroupSpec: service.GroupSpec{Name: id.String()}, ID: id}, Unreadable: true}
}

// OpenRecords reads the records of this node's replicas, and repairs a damaged or missing
// file from its copy. The parameter "hosted" is the value of viewRecord.Hosted: if it is
// true, a replica without a record has lost its data.
func (d *Dir) OpenRecords(self engine.NodeID, v *view.View, hosted bool) ([]Record, error) {
	if err := d.settleRecoveries(); err != nil {
		return nil, err
	}
	records, err := d.loadGroupRecords()
	if err != nil {
		return nil, err
	}
	known := map[engine.UUID]bool{}
	for i := range records {
		r := &records[i]
		known[r.Group.ID] = true
		path := d.groupFilePath(r.Group.ID)
		switch {
		case r.Unreadable:
			if g := v.ByID[r.Group.ID]; g != nil {
				r.Group, r.Created = g.GroupInfo, g.Created
			}
		case !d.copyIsEqual(path):
			_, err := d.readGroupRecord(path, r.Group.ID)
			interrupted := errors.Is(err, fs.ErrNotExist) && d.isEmpty(d.replicaPath(r.Group.ID))
			switch {
			case err == nil || interrupted: // a creation writes the copy first
			case errors.Is(err, fs.ErrNotExist): // perhaps a full disk had room only for the copy
				d.log.Warn("a missing file is restored from its copy", "group", r.Group.Name, "err", err)
			default:
				d.log.Warn("a damaged file is restored from its copy", "group", r.Group.Name, "err", err)
			}
			if err := d.WriteGroup(*r); err != nil {
				d.log.Warn("a replica's file and its copy differ, and could not be rewritten", "group", r.Group.Name, "err", err)
			}
		}
	}
	for _, g := range v.State.Groups {
		if hosted && !known[g.ID] && slices.Contains(g.Placed, self) {
			lost := NewRecord(v.State, &g)
			lost.Started, lost.Ran = true, []uint64{g.Era.ID}
			records = append(records, lost)
		}
	}
	return records, nil
}

// viewRecord is the content of catalogue.json.
type viewRecord struct {
	Format      int    `json:"format"`
	Incarnation uint32 `json:"incarnation"`
	// Hosted: when this file was written, each replica that State places on this node had a
	// group.json. If a replica's group.json is missing now, the replica has lost its data
	// and must not start empty.
	Hosted bool            `json:"hosted,omitempty"`
	State  json.RawMessage `json:"state"`
}

// LoadView offers the stored catalogue, and returns viewRecord.Hosted. The file is only a cache, so an
// unreadable one counts as a missing one.
func (d *Dir) LoadView(cluster engine.UUID, to *view.Latest) (hosted bool) {
	r, err := d.readViewRecord()
	if err != nil || r.Format != dirFormat {
		return false
	}
	s, err := catalogue.Decode(r.State)
	if err != nil || s.Cluster != (engine.UUID{}) && s.Cluster != cluster {
		d.log.Warn("the stored catalogue cannot be used", "err", err)
		return false
	}
	to.Doubt()
	to.Offer(r.Incarnation, s)
	return r.Hosted
}

func (d *Dir) readViewRecord() (r viewRecord, err error) {
	err = storage.ReadJSON(d.fs, d.join(catalogueFile), &r)
	return r, err
}

// StoreView stores a catalogue. Each replica that it places on this node must have its record already.
func (d *Dir) StoreView(v *view.View) error {
	b, err := json.Marshal(v.State)
	if err != nil {
		return fmt.Errorf("encode the catalogue: %w", err)
	}
	return writeJSON(d, d.join(catalogueFile), viewRecord{Format: dirFormat, Incarnation: v.Incarnation, Hosted: true, State: b})
}

// RereadGroup is ReadGroup for a record that must exist.
func (d *Dir) RereadGroup(id engine.UUID) (*Record, error) {
	r, err := d.ReadGroup(id)
	if err == nil && r == nil {
		err = fmt.Errorf("%s is gone", d.groupFilePath(id))
	}
	return r, err
}
