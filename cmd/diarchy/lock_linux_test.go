package main

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestLock(t *testing.T) {
	t.Parallel()
	a := addresses(t, 3)
	start(t, []string{"TMPDIR=" + tempHere(t)}, "agent", "-dev", "-gossip-bind="+a[0], "-peer-bind="+a[1], "-client-bind="+a[2])
	ready(t, a[2])
	lock := func(line string, command ...string) *started {
		return start(t, []string{"DIARCHY_ADDR=" + a[2]}, append(strings.Fields("lock "+line), command...)...)
	}
	ends := func(p *started, code int, says string) {
		t.Helper()
		if got := p.wait(t); got != code || !strings.Contains(p.output(), says) {
			t.Errorf("%q: exit code %d, want %d and %q", p.cmd.Args[1:], got, code, says)
		}
	}
	// hold runs a command with a child that ignores SIGTERM. The result waits until that child has ended.
	hold := func(line, traps string) (*started, func()) {
		p := lock(line+" -- sh -c", traps+`(trap "" TERM; exec sh -c 'echo child $$; exec sleep 1000') & wait`)
		pid, _ := strconv.Atoi(p.await(t, `child (\d+)\n`)[1])
		return p, func() {
			t.Helper()
			eventually.True(t, "the command's child has ended", func() bool { return eventually.ProcessState(pid) == "" })
		}
	}

	ends(lock("a -- sh -c", `printf 'token %s \033' $DIARCHY_LOCK_TOKEN; exit 7`), 7, "token 1 \033")
	ends(lock("a -- sh -c", "kill -KILL $$"), 128+9, "")
	ends(lock("a -- no-such-command"), exitNotFound, "not found")
	ends(lock("a true"), exitUsage, "then --")

	p, childEnds := hold("a", `trap "exit 3" TERM; `)
	ends(lock("a --wait 0 -- true"), exitLockBusy, "is held")
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	ends(p, 3, "")
	childEnds()

	p, childEnds = hold("a --wait 0", `trap "" TERM; `)
	must(t, "kv", "delete", "a", "--addr", a[2])
	ends(p, exitLockLost, "is lost")
	childEnds()

	p, childEnds = hold("a", "")
	_ = p.cmd.Process.Kill()
	childEnds()
}
