package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// survivorsDir has a list for each source file, such as log.txt for log.go. One or more mutants are
// followed by the indented reason why they are harmless:
//
//	extend: use >= in need > uint64(len(l.ring))
//		The ring is copied once more than necessary.
const survivorsDir = "testdata/survivors"

// readSurvivors returns the names of a package's listed survivors.
func readSurvivors(dir string) (map[string]bool, error) {
	paths, err := filepath.Glob(filepath.Join(dir, survivorsDir, "*.txt"))
	if err != nil {
		return nil, err
	}
	listed := map[string]bool{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		unexplained := ""
		for line := range strings.Lines(string(text) + "\n\n") {
			entry := strings.TrimSpace(line)
			switch {
			case entry == "" && unexplained != "":
				return nil, fmt.Errorf("%s: no indented reason follows %q", path, unexplained)
			case entry == "" || line[0] == '#':
			case line[0] == '\t' || line[0] == ' ':
				unexplained = ""
			default:
				unexplained = entry
				listed[strings.TrimSuffix(filepath.Base(path), ".txt")+".go "+entry] = true
			}
		}
	}
	return listed, nil
}

// judge compares the results with the listed survivors. Of the entries that name no mutant, it reports those that match "only".
func judge(all []mutant, survived map[int]bool, listed map[string]bool, only *regexp.Regexp) (problems []string, survivors int) {
	unknown := maps.Clone(listed)
	for _, m := range all {
		delete(unknown, m.name)
		survives, tested := survived[m.number]
		switch {
		case survives && !listed[m.name]:
			problems = append(problems, fmt.Sprintf("survives, and is not listed (line %d): %s", m.line, m.name))
		case tested && !survives && listed[m.name]:
			problems = append(problems, "is listed, but the tests notice it: "+m.name)
		}
		if survives {
			survivors++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		if only.MatchString(name) {
			problems = append(problems, "is listed, but does not exist: "+name)
		}
	}
	return problems, survivors
}
