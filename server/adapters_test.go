package server

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestOnlyTheAdaptersAskWhatAServiceImplements(t *testing.T) {
	assertion := regexp.MustCompile(`.*(\b(svc|Service)\.\(|\.\(service\.).*`)
	files, _ := filepath.Glob("*.go")
	for _, file := range files {
		if file == "adapters.go" || strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if line := assertion.Find(source); line != nil {
			t.Errorf("%s: add a field to the type adapters instead of\n%s", file, line)
		}
	}
}

// A field that adapt forgets would be a nil pointer in some request.
func TestEveryAdapterRefusesOrFallsBack(t *testing.T) {
	a := adapt(struct{ service.Service }{})
	for field, value := range reflect.ValueOf(a).Fields() {
		if value.IsZero() {
			t.Errorf("adapt does not set %s", field.Name)
		}
	}
	if _, err := a.quotas.get(); !errors.Is(err, engine.ErrUnsupported) {
		t.Errorf("without service.Quotas: %v", err)
	}
	if _, err := a.upgrader.UpgradeWith(t.Context(), "g", "m", service.UpgradeOptions{DryRun: true}); !errors.Is(err, engine.ErrUnsupported) {
		t.Errorf("a dry run without service.Upgrader: %v", err)
	}
}
