package vsr_test

import (
	"fmt"
	"slices"

	"github.com/cockroachdb/datadriven"
)

// verbImage saves the durable content of disks.
func verbImage(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	for _, n := range ns {
		n.image = &disk{record: n.disk.record, slots: slices.Clone(n.disk.slots), snapshots: slices.Clone(n.disk.snapshots), trimmed: n.disk.trimmed}
	}
	return err
}

// verbRollback puts the disks of stopped replicas back to their images. From then on, the
// properties are not checked.
func verbRollback(c *cluster, d *datadriven.TestData) error {
	ns, err := c.stopped(d)
	for _, n := range ns {
		if n.image == nil {
			return fmt.Errorf("%s has no image", n)
		}
		n.disk, n.image, c.props.void = *n.image, nil, true
	}
	return err
}

// verbUnsynced makes stopped replicas lose what they had written without a sync since their last start.
func verbUnsynced(c *cluster, d *datadriven.TestData) error {
	ns, err := c.stopped(d)
	for _, n := range ns {
		n.disk.executed = n.disk.executedBefore
	}
	return err
}
