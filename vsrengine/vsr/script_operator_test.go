package vsr_test

import (
	"fmt"

	"github.com/cockroachdb/datadriven"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// This file has the script commands (verbs) for requests by operators, and for events that come
// from outside the group. In production, package vsrengine reports both to the core.

// verbChange requests one membership change, such as "change A add=D". The other
// changes are promote=, demote= and remove=. With the argument "stale" the request is based on a
// configuration that is not the current one.
func verbChange(c *cluster, n *replica, d *datadriven.TestData) error {
	roles := map[string]vsr.Role{"add": vsr.Learner, "promote": vsr.Voter, "demote": vsr.Learner, "remove": 0}
	for what, role := range roles {
		name := value(d, what)
		if name == "" {
			continue
		}
		st := n.core.Status()
		based := st.Members.Lineage
		if d.HasArg("stale") {
			based++
		}
		if err := n.core.Change(idOf(name), role, nodeName(name), based); err != nil {
			c.printf(showApply, "%s refuses to %s %s: %s", n, what, name, errText(err))
		}
	}
	return nil
}

func verbTransfer(c *cluster, n *replica, d *datadriven.TestData) error {
	to, err := c.find(value(d, "to"))
	if err != nil {
		return err
	}
	if err := n.core.Transfer(to.id); err != nil {
		c.printf(showApply, "%s refuses the transfer: %s", n, errText(err))
	}
	return nil
}

// verbDoubt reports to a replica that another replica seems to be gone: doubt B of=A.
func verbDoubt(_ *cluster, n *replica, d *datadriven.TestData) error {
	n.core.Doubt(idOf(value(d, "of")))
	return nil
}

// verbFull makes a disk full, or gives it room again. Pending writes still complete,
// because their space is reserved.
func verbFull(_ *cluster, n *replica, d *datadriven.TestData) error {
	n.core.Full(d.Cmd == "full")
	return nil
}

// verbJoin starts replicas with empty disks. They wait until the group adds them. The
// verb also works for a wiped replica with its old ID.
func verbJoin(c *cluster, d *datadriven.TestData) error {
	for _, name := range words(d) {
		rec := vsr.Joiner(idOf(name), nodeName(name))
		n, err := c.find(name)
		switch {
		case err != nil:
			n = c.add(idOf(name), rec)
		case n.core != nil || n.disk.record != nil:
			return fmt.Errorf("%s has a disk: wipe it first", n)
		default:
			n.disk.record = rec
		}
		c.start(n)
	}
	return nil
}

// verbRecover makes stopped replicas the survivors of a group that has lost its
// majority (D24): recover A,B members=(A B).
func verbRecover(c *cluster, d *datadriven.TestData) error {
	ns, err := c.stopped(d)
	if err != nil {
		return err
	}
	var members []vsr.Member
	for _, name := range list(d, "members") {
		members = append(members, vsr.Member{ID: idOf(name), Role: vsr.Voter, Name: nodeName(name)})
	}
	for _, n := range ns {
		st := n.disk.state(vsr.Nonce{})
		rec, err := vsr.Recovered(&st, members, c.cfg.PipelineMax)
		if err != nil {
			c.printf(showState, "%s cannot be recovered: %s", n, errText(err))
			continue
		}
		n.disk.record = rec
		delete(c.props.records, n.id) // ops that the replica knew to be committed may be lost
		for _, s := range st.Slots {  // the quorum that committed an op may be lost: the new voters stand in for it
			for _, m := range members {
				if s.Op <= rec.Log.Commit {
					c.props.durable(m.ID, s.Checksum)
				}
			}
		}
		c.props.recordChanges(n.id, rec)
		c.props.viewDurable(n.id, rec)
		c.printf(showDisk, "%s is given record %s", n, c.names.record(rec))
	}
	return nil
}

// verbWipe empties the disks of stopped replicas. The format mark, which shows that a disk was used
// before, is lost too.
func verbWipe(c *cluster, d *datadriven.TestData) error {
	ns, err := c.stopped(d)
	for _, n := range ns {
		n.disk = disk{}
		delete(c.props.records, n.id) // its next record begins at view 0 again
	}
	return err
}

// stopped returns the replicas that the first word names. None of them may be running.
func (c *cluster) stopped(d *datadriven.TestData) ([]*replica, error) {
	ns, err := c.subjects(d)
	for _, n := range ns {
		if n.core != nil {
			return nil, fmt.Errorf("%s runs: crash it first", n)
		}
	}
	return ns, err
}
