package plugins

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Limits restrict the resources of a plugin's process. Zero means no limit, except for
// AnswerBytes.
type Limits struct {
	// MemoryBytes limits the memory of the process and of the processes that it starts. It is
	// supported only on Linux. The limit needs a control group. If the host cannot create one,
	// the limit applies to the data of each process instead (RLIMIT_DATA). A Go program can
	// exceed RLIMIT_DATA by one allocation: Go reserves address space before it uses it, and
	// Linux lets a process that is still below the limit use all of a reservation. The next
	// allocation fails, and the program crashes. The host also sets GOMEMLIMIT, unless Env
	// contains it, and limits the heap of a program that runs on Node.
	MemoryBytes int64
	// OpenFiles limits the number of open file descriptors. It is supported only on Linux.
	OpenFiles int
	// AnswerBytes limits the size of one message from the plugin. 0 means
	// fsmpb.ReplyBytesMax. That value is also the minimum, because a machine may always
	// answer that much. A plugin that exceeds the limit in the answer to a batch is killed.
	AnswerBytes int
}

const (
	memoryBytesMin = 128 << 20 // with less memory, a Go program does not start
	openFilesMin   = 32
	answerBytesMax = 256 << 20
)

// describeLimits returns fsm.Process.Limits.
func (s Spec) describeLimits() string {
	return fmt.Sprintf("memory=%d open_files=%d answer=%d batch_deadline=%s load_deadline=%s",
		s.Limits.MemoryBytes, s.Limits.OpenFiles, s.Limits.AnswerBytes, s.BatchDeadline, s.LoadDeadline)
}

// checkLimits rejects limits that are out of range or that this system cannot enforce.
func (s Spec) checkLimits() error {
	l := s.Limits
	err := func() error {
		switch {
		case l.MemoryBytes != 0 && l.MemoryBytes < memoryBytesMin:
			return fmt.Errorf("a memory limit of %d bytes: expected %d (128 MiB) or more, or none", l.MemoryBytes, memoryBytesMin)
		case l.OpenFiles != 0 && l.OpenFiles < openFilesMin:
			return fmt.Errorf("a limit of %d open files: expected %d or more, or none", l.OpenFiles, openFilesMin)
		case l.AnswerBytes != 0 && (l.AnswerBytes < fsmpb.ReplyBytesMax || l.AnswerBytes > answerBytesMax):
			return fmt.Errorf("a limit of %d bytes an answer: expected %d to %d", l.AnswerBytes, fsmpb.ReplyBytesMax, answerBytesMax)
		case (l.MemoryBytes != 0 || l.OpenFiles != 0) && !canLimit:
			return fmt.Errorf("limits on memory and open files cannot be enforced on %s: remove them", runtime.GOOS)
		}
		_, err := accountOf(s.User)
		return err
	}()
	if err != nil {
		return &Error{Plugin: s.ID(), Err: err}
	}
	return nil
}

// accountOf looks up the user that a plugin runs as; nil for the host's own user.
func accountOf(name string) (*user.User, error) {
	if name == "" {
		return nil, nil
	}
	if runtime.GOOS == "windows" || os.Geteuid() != 0 {
		return nil, fmt.Errorf("user %q: only a node that runs as root can run a plugin as another user; under systemd, install the drop-in plugin-user.conf", name)
	}
	u, err := user.Lookup(name)
	if unknown := user.UnknownUserError(""); errors.As(err, &unknown) {
		return nil, fmt.Errorf("user %q: there is no such user on this machine; useradd --system makes one", name)
	}
	return u, err
}

// goMemLimit sets GOMEMLIMIT, so that a Go program collects garbage before it reaches
// the limit.
func goMemLimit(s Spec) []string {
	if s.Limits.MemoryBytes == 0 || slices.ContainsFunc(s.Env, func(v string) bool { return strings.HasPrefix(v, "GOMEMLIMIT=") }) {
		return nil
	}
	return []string{fmt.Sprintf("GOMEMLIMIT=%d", s.Limits.MemoryBytes/10*9)}
}
