package backup

import (
	"os"
	"slices"
	"testing"
	"time"
)

// TestNamesWithTagAndWithID: a place has the backups of one cluster from before and after an
// upgrade. They are listed under the cluster's id, the newest is opened, and they are pruned as one
// series.
func TestNamesWithTagAndWithID(t *testing.T) {
	const id, tag = "5d0c7a31-92be-4f60-8c15-e3a4b7d96f02", "573ce75e" // the tag that releases of level 2 give this cluster
	dir := Dir(t.TempDir())
	all := []string{
		"diarchy-20260101T000000Z-" + tag + ".backup", "diarchy-20260102T000000Z-" + id + ".backup",
		"diarchy-20260103T000000Z-" + tag + ".backup", "diarchy-20260104T000000Z-" + id + ".backup",
	}
	put := func(names ...string) {
		for _, name := range names {
			if err := os.WriteFile(dir.Location(name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(all...)
	files, err := dir.List(t.Context())
	if err != nil || len(files) != len(all) || slices.ContainsFunc(files, func(f File) bool { return f.Cluster != id }) {
		t.Errorf("listed %v, %v", files, err)
	}
	f, at, err := OpenFile(t.Context(), string(dir), S3Options{}, "")
	if err != nil || at != dir.Location(all[3]) {
		t.Fatalf("opened %s, %v", at, err)
	}
	if err := f.Close(); err != nil {
		t.Error(err)
	}
	for _, cluster := range []string{id, tag} {
		put(all...)
		put("diarchy-20250101T000000Z-"+id[:8]+".backup", "diarchy-20250101T000000Z-"+id[:35]+"0.backup") // other clusters
		gone, err := Prune(t.Context(), dir, cluster, Keep{Last: 2}, time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC))
		if err != nil || len(gone) != 2 || gone[0].Name != all[1] || gone[1].Name != all[0] {
			t.Errorf("deleted %v, %v", gone, err)
		}
	}
}
