package command

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// A second signal counts as a duplicate only if it arrives within sameSignal. The test sets a
// high value, because a busy computer may deliver its signals late.
func init() { sameSignal = time.Minute }

// Some wrappers send a signal twice. The duplicate must not end the program at once, because the
// program must first delete the nodes' data.
func TestDuplicateSignalCountsOnce(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no process gets this signal there")
	}
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	ctx, _ := Interruptible(t.Context()) // the stop function is not called, because a signal may still arrive
	for range 10_000 {                   // an unhandled signal would end this process
		if err := self.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
	}
}

// A terminal that closes must not leave the nodes' data behind.
func TestHangUpInterrupts(t *testing.T) {
	if runtime.GOOS == "windows" || signal.Ignored(syscall.SIGHUP) {
		t.Skip("this process does not get the signal")
	}
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := Interruptible(t.Context())
	defer stop()
	if err := self.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
}
