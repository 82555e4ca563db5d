package journal_test

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/diarchy/diarchy/storage/journal"
)

var falseDamage = regexp.MustCompile(`(?m)^.*(DAMAGED record|STRAY|unplaced damage true).*$`)

// inspectWithoutBoot breaks both copies of the boot file on a copy of the disk. Inspect then does
// not know where the log begins, nor where it ended at each opening. Still it must show all
// entries, and no damage.
func (r *crashRun) inspectWithoutBoot(entries int) bool {
	left := r.fs.Clone()
	bothCopies("r/boot")(left)
	var out strings.Builder
	if err := journal.Inspect(left, "r", &out); err != nil {
		r.t.Error(err)
		return false
	}
	if shown := falseDamage.FindAllString(out.String(), 5); shown != nil {
		r.t.Errorf("without the boot file, Inspect shows false damage:\n%s", strings.Join(shown, "\n"))
		return false
	}
	readable := 0
	_, end, _ := strings.Cut(out.String(), "is next; ")
	if _, err := fmt.Sscanf(end, "%d readable", &readable); err != nil || readable < entries {
		r.t.Errorf("without the boot file, Inspect shows %d of %d entries: %v", readable, entries, err)
		return false
	}
	return true
}
