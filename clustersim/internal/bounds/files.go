package bounds

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// openFiles lets a node keep each of its files open, once.
func openFiles(n *node, _ *look) string {
	open, stored := n.OpenFiles(), 0
	n.walk(world.DataDir, func(_ string, names []string) { stored += len(names) })
	if len(open) > stored {
		return fmt.Sprintf("%d open files, and only %d on its disk: %v", len(open), stored, open)
	}
	return ""
}

// files looks at the directories of the replicas that run, and for those of destroyed groups. The
// data of a removed replica, and what is set aside, stay until the operator deletes them.
func files(n *node, l *look) (excess string) {
	if n.Computer.Disk.RefusedRemoval.Load() {
		return "" // such a file stays until the replica is opened again
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	groups, _ := n.Agent().Node().Groups(ctx) // a node always lists what it knows
	const all = world.DataDir + "/groups"
	for _, entry := range n.list(all) {
		id, err := engine.ParseUUID(entry.Name())
		if err != nil {
			continue
		}
		i := slices.IndexFunc(groups, func(g service.GroupInfo) bool { return g.ID == id })
		removed := bytes.Contains(n.Computer.Disk.FS().Bytes(path.Join(all, entry.Name(), "group.json")), []byte(`"removed": true`))
		if i < 0 && !removed && !l.ledger.Expected(service.SystemGroup, ledger.Recover) {
			return "the directory of a destroyed group, " + path.Join(all, entry.Name())
		}
		if i < 0 {
			continue
		}
		if s, runs := n.Computer.Replica(groups[i].Name); runs && s.Err == "" {
			n.walk(path.Join(all, entry.Name()), func(dir string, names []string) {
				if what := tooMany(dir, names, s); what != "" {
					excess = fmt.Sprintf("too many %s in %s: %v", what, dir, names)
				}
			})
		}
	}
	return excess
}

// tooMany returns the kind of files of which a replica's directory has too many, or "".
func tooMany(dir string, names []string, s service.ReplicaStatus) string {
	count := func(patterns ...string) (n int) {
		for _, name := range names {
			if slices.ContainsFunc(patterns, func(p string) bool { match, _ := path.Match(p, name); return match }) {
				n++
			}
		}
		return n
	}
	// A temporary file whose name has no number is overwritten by the next one.
	temporary, allowed := count("*[0-9]*.tmp", "tmp-*"), 0
	if path.Base(dir) == "log" {
		allowed = spareSegments
	} else if count("tmp-spool-*") > 0 { // a spool may keep its last segment until the next piece
		allowed = 1
	}
	switch {
	case temporary > allowed:
		return "temporary files"
	case strings.HasPrefix(path.Base(dir), "snap") && len(names) > snapshotsMax:
		return "snapshots"
	case count("*.seg") > max(0, int(s.Last)-int(s.First)+1)+2*spareSegments:
		return fmt.Sprintf("files for the entries %d to %d", s.First, s.Last)
	case count("before-upgrade-*") > 3: // two, and one that a crash has left
		return "states from before upgrades"
	case count("machine-*") > 2, count("trial-*") > 0:
		return "directories of machines"
	}
	return ""
}

// snapshotsMax is far more than the two to four that engines keep in a run. Until the next snapshot, vsr may keep one more
// for each peer, and each crash may leave one that was about to be removed.
const snapshotsMax = 12

// spareSegments is more than a journal prepares ahead.
const spareSegments = 4

func (n *node) list(dir string) []fs.DirEntry {
	entries, _ := n.Computer.Disk.FS().List(dir) // what has just been removed is empty
	return entries
}

// walk calls the function for a directory and all below it.
func (n *node) walk(dir string, visit func(dir string, names []string)) {
	var names []string
	for _, e := range n.list(dir) {
		if names = append(names, e.Name()); e.IsDir() {
			n.walk(path.Join(dir, e.Name()), visit)
		}
	}
	visit(dir, names)
}
