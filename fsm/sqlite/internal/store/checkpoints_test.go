package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ncruces/go-sqlite3"
)

func TestSQLiteHasNoWALResetBug(t *testing.T) {
	db, err := sqlite3.Open(":memory:")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	s, _, err := db.Prepare("select sqlite_version()")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.Step()
	v := make([]int, 3)
	if _, err := fmt.Sscanf(s.ColumnText(0), "%d.%d.%d", &v[0], &v[1], &v[2]); err != nil || slices.Compare(v, []int{3, 51, 3}) < 0 {
		t.Errorf("SQLite is %v: %v", v, err)
	}
}
