package vsrengine

import (
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Inspect is journal.Inspect for a replica's directory. Below each record it prints what the function
// "note" says about the record's entries.
func Inspect(fsys storage.FS, dir string, w io.Writer, note func([]engine.Entry) string) error {
	return journal.InspectWith(fsys, dir, w, func(e *vsr.Entry) string {
		entries, _ := unbatch(e, nil) // as many as can be read
		return note(entries)
	})
}
