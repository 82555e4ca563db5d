package backup

import (
	"os"
	"testing"
)

// TestOpenFilePrefersData: the only group was destroyed, and the schedule has gone on. A restore that names no file must
// find the last backup that has the group's data.
func TestOpenFilePrefersData(t *testing.T) {
	dir := Dir(t.TempDir())
	put := func(day string, load Load) string {
		f := File{Name: "diarchy-202601" + day + "T000000Z-0a0a0a0a.backup", Load: load}
		for _, name := range []string{f.Name, f.markName()} {
			if err := os.WriteFile(dir.Location(name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return dir.Location(f.Name)
	}
	expect := func(want string) {
		t.Helper()
		f, at, err := OpenFile(t.Context(), string(dir), S3Options{}, "")
		if err != nil || f.Close() != nil || at != want {
			t.Errorf("opened %s, %v; expected %s", at, err, want)
		}
	}
	put("03", Empty)
	expect(put("04", Empty))
	put("01", Loaded)
	expect(put("02", Untried))
}
