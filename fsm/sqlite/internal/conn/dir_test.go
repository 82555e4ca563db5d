package conn

import "testing"

func TestSyncsReachTheDriveOnMacOS(t *testing.T) {
	dir := NewDir(t.TempDir())
	defer dir.Close()
	c, err := dir.Open("a.db", Options{})
	if err != nil {
		t.Fatal(err)
	}
	if on, err := c.Int("pragma fullfsync"); on != 1 || err != nil {
		t.Errorf("fullfsync is %d: %v", on, err)
	}
}
