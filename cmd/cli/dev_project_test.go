package cli

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

func TestOneKeyDoesNotEmptyKeptGroups(t *testing.T) {
	for _, c := range []struct {
		keys            string
		isKept, empties bool
	}{{"r", false, true}, {"y", false, false}, {"r", true, false}, {"rr", true, false}, {"rny", true, false}, {"ry", true, true}} {
		r := &dev.Run{Out: io.Discard, Keep: c.isKept, Project: &dev.Project{Afresh: make(chan struct{}, 1)}}
		followKeys(iotest.OneByteReader(strings.NewReader(c.keys)), r)
		if (len(r.Project.Afresh) == 1) != c.empties {
			t.Errorf("wrong for %+v", c)
		}
	}
}
