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
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

const (
	// patience is how many seconds a worker may write nothing. A whole run takes about one.
	patience = 40
	// mostOutput is the size at which a trace is taken to be endless.
	mostOutput = 256 << 20
)

// runner starts the workers of one call of this package.
type runner struct {
	program, pattern, call string
	// second is the unit of patience.
	second time.Duration
}

func newRunner(t *testing.T, call string) runner {
	t.Helper()
	path, err := program(t)
	if err != nil {
		t.Fatal(err)
	}
	return runner{path, pattern(t.Name()), call, time.Second}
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

	cmd := exec.Command(r.program, "-test.run="+r.pattern)
	cmd.Dir, cmd.Stdout, cmd.Stderr = packageDir, out, out
	cmd.Env = append(cmd.Environ(), workerVariable+"="+r.call, "GOMAXPROCS=1", "GOGC=400", "GOMEMLIMIT=1GiB", "GOTRACEBACK=single",
		"GODEBUG=gcshrinkstackoff=1,"+os.Getenv("GODEBUG")) // stacks that shrink would be copied again and again
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return outcome{}, fmt.Errorf("starting a run: %w", err)
	}
	go func() { _ = json.NewEncoder(in).Encode(p) }() // a worker that does not read it fails
	stopped, exit := r.wait(cmd, out)
	if interrupted(cmd.ProcessState) {
		return outcome{}, errInterrupted
	}
	output, err := io.ReadAll(io.NewSectionReader(out, 0, 2*mostOutput))
	return judge(p, string(output), stopped, exit), err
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

// wait waits for a worker's end. If it has to stop the worker, it says why.
func (r runner) wait(cmd *exec.Cmd, out *os.File) (stopped string, exit error) {
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	tick := time.NewTicker(r.second)
	defer tick.Stop()
	var size int64
	for quiet := 0; ; quiet++ { // ticks, unlike the clock, stand still while the computer sleeps
		select {
		case exit = <-ended:
			return stopped, exit
		case <-tick.C:
		}
		if info, err := out.Stat(); err == nil && info.Size() > size && stopped == "" {
			size, quiet = info.Size(), 0
		}
		switch {
		case stopped != "" && quiet > patience:
			_ = cmd.Process.Kill()
			continue
		case stopped != "":
			continue
		case quiet > patience:
			stopped = fmt.Sprintf("the run has written nothing for %v of real time", patience*r.second)
		case size > mostOutput:
			stopped = fmt.Sprintf("the run has written more than %d MiB", mostOutput>>20)
		default:
			continue
		}
		if quiet = 0; cmd.Process.Signal(syscall.SIGQUIT) != nil { // Go answers with the stacks
			_ = cmd.Process.Kill()
		}
	}
}
