package footprint

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// Processes are process ids. A process that has ended takes nothing.
type Processes []int

// Family returns a process, followed by its descendants.
func Family(pid int) Processes {
	all := Processes{pid}
	for field := range strings.FieldsSeq(strings.Join(read(pid, "task/*/children"), " ")) {
		child, _ := strconv.Atoi(field)
		all = append(all, Family(child)...)
	}
	return all
}

func read(pid int, glob string) (texts []string) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s", pid, glob))
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil {
			texts = append(texts, string(text))
		}
	}
	return texts
}

// Sum adds up the number that a regular expression captures in each of the files below /proc/PID that match glob.
func (p Processes) Sum(glob, expression string) (total float64) {
	number := regexp.MustCompile(expression)
	for _, pid := range p {
		for _, text := range read(pid, glob) {
			if m := number.FindStringSubmatch(text); m != nil {
				n, _ := strconv.ParseFloat(m[1], 64)
				total += n
			}
		}
	}
	return total
}

// MemoryMiB returns the resident memory without mapped files.
func (p Processes) MemoryMiB() float64 { return p.Sum("status", `RssAnon:\s+(\d+)`) / 1024 }

// Descriptors counts the open files. Before Linux 6.2, only root sees those of a node with plugins.
func (p Processes) Descriptors() (total float64) {
	for _, pid := range p {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		if open, err := os.ReadDir(dir); err == nil {
			total += float64(len(open))
		} else if info, err := os.Stat(dir); err == nil {
			total += float64(info.Size())
		}
	}
	return total
}

// DiskMiB returns the allocated space below the directories. A file with several links counts once.
func DiskMiB(dirs ...string) (total float64) {
	seen := map[uint64]bool{}
	for _, dir := range dirs {
		_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
			if err != nil {
				return nil // it was deleted meanwhile
			}
			if s := info.Sys().(*syscall.Stat_t); !seen[s.Ino] {
				seen[s.Ino] = true
				total += float64(s.Blocks) / 2048
			}
			return nil
		})
	}
	return total
}
