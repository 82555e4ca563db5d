package backup

import (
	"bytes"
	"strings"
	"testing"
)

// TestDiskIsNotFilled: a backup stops before it fills the disk, because the node needs space.
func TestDiskIsNotFilled(t *testing.T) {
	var out bytes.Buffer
	free := uint64(2 << 30)
	w := &roomWriter{Writer: &out, dir: "/data", space: func(string) (uint64, uint64, bool) { return free, 100 << 30, true }}
	part := make([]byte, roomCheckEvery/2)
	for range 4 {
		if _, err := w.Write(part); err != nil {
			t.Fatal(err)
		}
	}
	free = 1<<30 - 1
	for range 4 {
		if _, err := w.Write(part); err != nil {
			if !strings.Contains(err.Error(), "/data has only 1023 MB left") {
				t.Error(err)
			}
			return
		}
	}
	t.Error("the backup filled the disk")
}
