//go:build unix

package pluginsuite

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A process runs beside a test, until the test ends.
type process struct {
	cmd      *exec.Cmd
	keyboard io.Writer
	log      string
}

func start(t *testing.T, dir string, words ...string) *process {
	p := &process{cmd: exec.Command(words[0], words[1:]...), log: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(p.log)
	check(t, err)
	defer log.Close()
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = dir, log, log
	p.keyboard, err = p.cmd.StdinPipe()
	check(t, err)
	check(t, p.cmd.Start())
	t.Cleanup(func() {
		if p.stop(); t.Failed() {
			t.Logf("%s printed:\n%s", words, p.printed())
		}
	})
	return p
}

func (p *process) stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	_ = p.cmd.Wait()
}

func (p *process) printed() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

// await waits until the output matches a pattern, and returns the last group of the match.
func (p *process) await(t *testing.T, pattern string) string {
	t.Helper()
	var match []string
	eventually.True(t, "the output matches "+pattern, func() bool {
		match = regexp.MustCompile(pattern).FindStringSubmatch(p.printed())
		return match != nil
	})
	return match[len(match)-1]
}
