package memlimit

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTwoThreadsOnOneCPU(t *testing.T) {
	const childVariable = "MEMLIMIT_TEST_THREADS"
	if os.Getenv(childVariable) != "" {
		OwnProcess()
		fmt.Printf("%d on %d\n", runtime.GOMAXPROCS(0), runtime.NumCPU())
		return
	}
	runtime.LockOSThread() // children inherit this thread's CPUs, and the thread ends with the test
	var allowed, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		t.Fatal(err)
	}
	cpu := 0
	for !allowed.IsSet(cpu) {
		cpu++
	}
	one.Set(cpu)
	if err := unix.SchedSetaffinity(0, &one); err != nil {
		t.Skip(err)
	}
	for setting, want := range map[string]string{"": "2 on 1", "1": "1 on 1"} {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(child.Environ(), childVariable+"=1", "GOMAXPROCS="+setting)
		if out, err := child.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("with GOMAXPROCS=%s: %q, %v; want %s", setting, out, err, want)
		}
	}
}
