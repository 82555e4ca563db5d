package supervisor

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/health"
)

// A replica is contradicted if its group has lost an entry that the replica knows to be committed
// (engine.Contradicted). The replica may then have the only copy of an acknowledged command. After
// a restart its engine may no longer know that the entry was committed, and would give it up. So the
// node writes a file, and does not open the replica while that file is there.
//
// Only an operator ends this. 'group recover' begins a new incarnation, for which the file does not
// count. 'group replace' sets the replica's directory aside, with the file in it.

// storeContradiction writes the file if the replica's failure is a contradiction, unless that
// is done already. It returns false if the write has failed.
func (r *Replica) storeContradiction(failure error) bool {
	if !engine.IsContradicted(failure) || r.contradictionStored {
		return true
	}
	g := r.Info()
	if err := r.cfg.Dir.WriteContradiction(r.GroupID, datadir.Contradiction{Incarnation: g.Incarnation, Cause: failure.Error()}); err != nil {
		r.cfg.Log.Error("it could not be stored that a replica must stay closed: copy its directory before this node restarts", "group", g.Name, "err", err)
		return false
	}
	r.contradictionStored = true
	return true
}

// checkContradiction returns an error if the file forbids opening the replica.
func (r *Replica) checkContradiction(incarnation uint32) error {
	c, err := r.cfg.Dir.ReadContradiction(r.GroupID)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && c.Incarnation != incarnation:
		return nil
	case err != nil:
		return fmt.Errorf("it may hold commands that its group has lost: %w", err)
	}
	r.contradictionStored = true
	return engine.Contradicted(errors.New(c.Cause))
}

// failureText describes why a replica has stopped. For a contradicted replica it adds what is at stake.
func failureText(group string, failure error) string {
	if !engine.IsContradicted(failure) {
		return failure.Error()
	}
	return fmt.Sprintf("%v; "+health.LostCommands+", as after a disk was put back to an older image, and this replica keeps them; "+
		"'diarchy group recover %s' with only its node as peer continues with them, but without the group's later commands "+
		"(see docs/runbooks/disk-rollback.md)", failure, group)
}
