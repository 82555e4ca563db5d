package eventually

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/internal/base/system/offspring"
)

// ProcessState returns the letter for a process's state in /proc, or "" if the process has
// ended. A zombie counts as ended, because in a container without an init process zombies
// may remain for ever. On systems other than Linux, every process that exists has the state "?".
func ProcessState(pid int) string {
	if runtime.GOOS != "linux" {
		if offspring.Signal(pid, syscall.Signal(0)) != nil {
			return ""
		}
		return "?"
	}
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	_, state, _ := strings.Cut(string(stat), ") ")
	if err != nil || state == "" || strings.Contains("ZX", state[:1]) {
		return ""
	}
	return state[:1]
}
