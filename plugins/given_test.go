//go:build unix

package plugins

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGivenProgramRunsOnlyWithItsChecksum(t *testing.T) {
	dir, err := os.MkdirTemp("", "g") // short, for the socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	h, err := New(Options{RunDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	const program = "#!/no/such/interpreter\necho it has run >&2\n"
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte(program)))
	for _, c := range []struct{ sum, text, want string }{{sum, program, "it has run"}, {sum, program + " ", "wrong checksum"}, {"", program, "wrong checksum"}} {
		_, err := h.Start(t.Context(), Spec{Name: "given", Path: "given", SHA256: c.sum, Interpreter: []string{"/bin/sh"}}, "group", func(w io.Writer) error {
			_, err := io.WriteString(w, c.text)
			return err
		})
		if left, _ := filepath.Glob(filepath.Join(dir, "*", "given*")); !strings.Contains(fmt.Sprint(err), c.want) || len(left) > 0 {
			t.Errorf("%q: %v, and the copies %v; expected %q", c.text, err, left, c.want)
		}
	}
}
