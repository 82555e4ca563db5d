package journal

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The test takes the place of the writer's goroutine, and stops where that has the queue but not yet the lock.
func TestNowDoesNotOvertakeEarlierWrites(t *testing.T) {
	c := smallConfig()
	c.Plain = true
	c.setDefaults()
	if err := FormatPlain(c, nil); err != nil {
		t.Fatal(err)
	}
	j, _, err := (&opening{c: &c}).open()
	if err != nil {
		t.Fatal(err)
	}
	j.sharing.start(j)
	later := []vsr.Write{{Kind: vsr.WriteRecord, Data: []byte("later")}}
	j.Append([]vsr.Write{{Kind: vsr.WriteRecord, Data: []byte("earlier")}})
	if done, _ := j.Now(later); done {
		t.Error("Now overtakes a queued write")
	}
	j.takeQueue()
	if done, _ := j.Now(later); done {
		t.Error("Now overtakes a write that the writer has taken")
	}
}
