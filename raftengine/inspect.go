package raftengine

import (
	"io"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// Inspect is journal.Inspect for the directory of a replica whose log_store is "journal". Below each record
// it prints what the function "note" says about the record's entries. Their positions mean nothing, because
// the directory does not tell whether the group is packed.
func Inspect(fsys storage.FS, dir string, w io.Writer, note func([]engine.Entry) string) error {
	return journal.InspectWith(fsys, filepath.Join(dir, "journal"), w, func(e *vsr.Entry) string {
		var l raft.Log
		journallog.LogOf(e, &l)
		entries, _, _ := numbering(packMax).entries(&l, nil) // as many as can be read
		return note(entries)
	})
}
