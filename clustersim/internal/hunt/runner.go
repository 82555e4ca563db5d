package hunt

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

// runner starts the workers of one call of this package.
type runner struct {
	program
	pattern, call string
	// gcPercent is the workers' GOGC.
	gcPercent int
}

// A worker collects garbage seldom, which saves time. The run that verifies a digest collects at other moments.
const usualGCPercent, otherGCPercent = 400, 150

func newRunner(t *testing.T, call string, exact exactness) runner {
	t.Helper()
	p, err := workerProgram(t, exact)
	if err != nil {
		t.Fatal(err)
	}
	return runner{p, pattern(t.Name()), call, usualGCPercent}
}

// pattern returns the value of -run for one test or subtest.
func pattern(test string) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
}

// run carries out a plan in a new process. An error means that it could not be tried.
func (r runner) run(p plan.Plan) (outcome, error) {
	out, err := os.CreateTemp("", "clustersim-")
	if err != nil {
		return outcome{}, err
	}
	if os.Remove(out.Name()) != nil { // Windows removes no open file
		defer os.Remove(out.Name())
	}
	defer out.Close()

	cmd := exec.Command(r.path, "-test.run="+r.pattern)
	cmd.Dir, cmd.Stdout, cmd.Stderr = packageDir, out, out
	cmd.Env = append(cmd.Environ(), workerVariable+"="+r.call, "GOMAXPROCS=1", fmt.Sprint("GOGC=", r.gcPercent), "GOMEMLIMIT=1GiB",
		"GOTRACEBACK=single", "GODEBUG=gcshrinkstackoff=1,"+os.Getenv("GODEBUG")) // stacks that shrink would be copied again and again
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return outcome{}, fmt.Errorf("starting a run: %w", err)
	}
	go func() { _ = json.NewEncoder(in).Encode(p) }() // a worker that does not read it fails
	exit := cmd.Wait()
	if interrupted(cmd.ProcessState) {
		return outcome{}, errInterrupted
	}
	output, err := io.ReadAll(io.NewSectionReader(out, 0, 2*mostOutput))
	_, rest, _ := strings.Cut(string(output), stoppedPrefix)
	stopped, _, _ := strings.Cut(rest, "\n")
	o := judge(p, string(output), stopped, exit)
	if r.isExact {
		o.digest = trace.Digest(o.lines)
	}
	return o, err
}

var errInterrupted = errors.New("it was interrupted")

// interrupted reports whether a worker has got a signal that a person has sent to the whole test.
func interrupted(s *os.ProcessState) bool {
	if s == nil {
		return false
	}
	status, ok := s.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && slices.Contains([]syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP}, status.Signal())
}
