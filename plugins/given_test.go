//go:build unix

package plugins

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestGivenProgramRunsOnlyWithItsChecksum(t *testing.T) {
	dir, err := shorttemp.Mkdir("g")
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
	start := func(sum, text, want string) {
		t.Helper()
		_, err := h.Start(t.Context(), Spec{Name: "given", Path: "given", SHA256: sum, Interpreter: []string{"/bin/sh"}}, "group", func(w io.Writer) error {
			if text == "" {
				return syscall.ENOSPC
			}
			_, err := io.WriteString(w, text)
			return err
		})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("%q: %v; expected %q", text, err, want)
		}
	}
	copies := func() []string {
		found, _ := filepath.Glob(filepath.Join(dir, "*", "*", "program"))
		return found
	}
	h.linger = 0
	start(sum, program+" ", "wrong checksum")
	start("", program, "wrong checksum")
	start(sum, program, "it has run")
	eventually.True(t, "the copy has gone", func() bool { return len(copies()) == 0 })
	h.linger = time.Hour
	start(sum, program, "it has run")
	start(sum, "", "it has run") // again, on a full disk
	if err := errors.Join(os.Chmod(copies()[0], 0o700), os.WriteFile(copies()[0], []byte("echo changed >&2"), 0o700)); err != nil {
		t.Fatal(err)
	}
	start(sum, program, "it has run")
}
