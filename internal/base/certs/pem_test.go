package certs_test

import (
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/certs"
)

func TestAuthoritiesAsPeopleJoinAndPasteThem(t *testing.T) {
	d := dir(t.TempDir())
	text := func(name string) string {
		d.ca(t, name)
		b, err := os.ReadFile(d.pair(name).Cert)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	old, next := text("old"), text("next")
	d.leaf(t, "next", "n1", certs.LeafOptions{})
	files := d.files("both", "n1")
	for name, content := range map[string]string{
		"with two marks":            "\ufeff" + old + "\ufeff" + next,
		"without a newline between": strings.TrimSpace(old) + next,
		"indented":                  "  " + strings.ReplaceAll(old+next, "\n", "\n  "),
	} {
		if err := os.WriteFile(files.CA, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if s, err := certs.Load(files, nil); err != nil || len(s.Validity().Trusted) != 2 {
			t.Errorf("%s: %v", name, err)
		}
	}
}
