package poison

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestOnlyAnOrdinaryExceptionOfACommandIsSkipped(t *testing.T) {
	for source := fsm.InBatch; source <= fsm.InNotice+1; source++ {
		for cause := range fsm.ByImport + 2 {
			for _, timers := range []bool{false, true} {
				want := cause == fsm.ByException && (source == fsm.InCommand || source == fsm.InBatch && !timers)
				if why := Obstacle(&fsm.Crash{Source: source, Cause: cause}, timers); (why == "") != want {
					t.Errorf("source %d, cause %d, timers %v: %q", source, cause, timers, why)
				}
			}
		}
	}
}

func TestLongExceptionFitsIntoADecision(t *testing.T) {
	d := Decision{Threw: true, Exception: Exception(&fsm.Crash{Text: strings.Repeat("€", service.ControlBytesMax)})}
	if len(d.Body()) > service.ControlBytesMax || !utf8.ValidString(d.Exception) {
		t.Errorf("%q", d.Exception)
	}
}

func TestStoreIsBoundedInBytes(t *testing.T) {
	disk := memfs.New()
	for number := range uint64(4) {
		s, err := OpenStore(disk, "skipped")
		if err == nil {
			err = s.Add(service.SkippedCommand{Number: number + 1}, make([]byte, storedBytesMax/2))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if files, _ := disk.List("skipped"); len(files) != 2+1 {
		t.Errorf("%d files, want two commands and the index", len(files))
	}
}
