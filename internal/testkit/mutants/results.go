package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// results has the outcome of each mutant that was tested. A file keeps them until the run is complete.
type results struct {
	file     *os.File
	survived map[int]bool // by the mutant's number
}

// openResults continues an interrupted run of the same tests on the same mutants, or begins a new one.
func openResults(dir string, digest []byte, mutants []mutant) (*results, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256(fmt.Append(digest, mutants))))
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	r := &results{file: f, survived: map[int]bool{}}
	for line := range strings.Lines(string(text)) {
		var number int
		var survived bool
		if _, err := fmt.Sscan(line, &number, &survived); err == nil {
			r.survived[number] = survived
		}
	}
	return r, nil
}

func (r *results) add(number int, survived bool) error {
	r.survived[number] = survived
	_, err := fmt.Fprintln(r.file, number, survived)
	return err
}

func (r *results) close() { _ = r.file.Close() }

func (r *results) remove() error {
	r.close()
	return os.Remove(r.file.Name())
}
