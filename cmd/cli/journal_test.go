package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestJournalsOfAGroupThatSwitches(t *testing.T) {
	group := t.TempDir()
	info := service.GroupInfo{GroupSpec: service.GroupSpec{Name: "g", Engine: "vsr"}, ID: engine.UUID{1}, Eras: service.Eras{
		Era: service.Era{Number: 1, ID: 5}, Switch: &service.Switch{To: service.Era{Number: 2, ID: 9}, Settings: service.EngineSettings{Engine: "raft"}},
	}}
	record, _ := json.Marshal(map[string]any{"format": 1, "group": info})
	for _, name := range []string{"group.json", "replica/engine/journal/format", "replica/engine-5/format", "replica/engine-9/journal/format"} {
		path := filepath.Join(group, name)
		if os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(path, record, 0o600) != nil {
			t.Fatal("cannot write", path)
		}
	}
	for path, want := range map[string]string{
		".": "vsr 1 engine-5; raft 2 engine-9; ", "replica/engine-9/journal/format": "raft 2 engine-9; ", "replica/engine-5": "vsr 1 engine-5; ", "replica/engine": "raft 0 engine; ",
	} {
		found, err := findJournals(filepath.Join(group, path))
		got := ""
		for _, j := range found {
			got += fmt.Sprintf("%s %d %s; ", j.Engine, j.Era, filepath.Base(j.Dir))
		}
		if got != want {
			t.Errorf("%s: %q, %v; want %q", path, got, err, want)
		}
	}
}
