package eventually

import (
	"os"
	"strconv"
	"strings"
)

// ProcessState returns the letter for a process's state in /proc, or "" if the process has
// ended. A zombie counts as ended, because in a container without an init process zombies
// may remain for ever.
func ProcessState(pid int) string {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	_, state, _ := strings.Cut(string(stat), ") ")
	if err != nil || state == "" || strings.Contains("ZX", state[:1]) {
		return ""
	}
	return state[:1]
}
