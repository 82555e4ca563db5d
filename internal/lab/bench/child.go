package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
)

// child is this test binary in another process, which runs only one benchmark. The two processes
// exchange questions and answers as lines of JSON.
type child struct {
	cmd       *exec.Cmd
	questions *os.File
	answers   *os.File
	decoder   *json.Decoder
}

// startChild starts a process that runs the benchmark with this name, and has this setting in its environment.
func startChild(benchmark, setting string) (*child, error) {
	askR, askW, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	answerR, answerW, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, askR.Close(), askW.Close())
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(benchmark), "/", "$/^") + "$"
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench="+pattern, "-test.benchtime=1x", "-test.timeout=0")
	cmd.Env = append(os.Environ(), setting, fmt.Sprint("GOMAXPROCS=", runtime.GOMAXPROCS(0)))
	cmd.Stdout, cmd.Stderr = new(strings.Builder), os.Stderr
	cmd.ExtraFiles = []*os.File{askR, answerW}
	if err := errors.Join(cmd.Start(), askR.Close(), answerW.Close()); err != nil {
		return nil, errors.Join(err, askW.Close(), answerR.Close())
	}
	return &child{cmd, askW, answerR, json.NewDecoder(answerR)}, nil
}

func (c *child) ask(question, answer any) error {
	if err := json.NewEncoder(c.questions).Encode(question); err != nil {
		return err
	}
	return c.decoder.Decode(answer)
}

// stop waits until the process has ended. If its benchmark has failed, the first call returns its output.
func (c *child) stop() error {
	if c.cmd.ProcessState != nil {
		return nil
	}
	_, _ = c.questions.Close(), c.answers.Close() // a closed pipe makes the process exit
	if err := c.cmd.Wait(); err != nil {
		return fmt.Errorf("process %d: %w\n%s", c.cmd.Process.Pid, err, c.cmd.Stdout)
	}
	return nil
}

// answerParent runs in a child. It answers questions until the parent process closes the pipes.
func answerParent[Q, A any](answer func(Q) A) {
	questions, answers := json.NewDecoder(os.NewFile(3, "questions")), json.NewEncoder(os.NewFile(4, "answers"))
	for {
		var q Q
		if questions.Decode(&q) != nil || answers.Encode(answer(q)) != nil {
			return
		}
	}
}
