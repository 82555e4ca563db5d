package compare

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// ResultFile is the file name of the Result that Write writes.
const ResultFile = "report.json"

// Write writes a Result to the directory dir, and creates the directory if needed. The
// files are ResultFile, and for each engine and load a histogram of all rounds (.hgrm,
// in microseconds), which HdrHistogram's plotters can read.
func Write(dir string, r *Result) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, ResultFile), append(text, '\n'), 0o644); err != nil {
		return err
	}
	for _, l := range r.Loads {
		if err := writeHistogram(dir, l); err != nil {
			return fmt.Errorf("histogram of %s with %s: %w", l.Engine, l.At(), err)
		}
	}
	return nil
}

func writeHistogram(dir string, l Load) error {
	all := newHistogram()
	for _, r := range l.Rounds {
		h, err := HistogramOf(r.Latency)
		if err != nil {
			return err
		}
		if h != nil {
			all.Merge(h)
		}
	}
	load := fmt.Sprintf("%d-clients", l.Clients)
	if l.Rate > 0 {
		load = fmt.Sprintf("%g-a-second", l.Rate)
	}
	f, err := os.Create(filepath.Join(dir, strings.Map(plain, l.Engine)+"-"+load+".hgrm"))
	if err != nil {
		return err
	}
	_, err = all.PercentilesPrint(f, 5, 1)
	return errors.Join(err, f.Close())
}

// Read reads a Result that Write has written. path is the directory or the file.
func Read(path string) (*Result, error) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, ResultFile)
	}
	text, err := os.ReadFile(path)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, err
	}
	r := &Result{}
	if err := json.Unmarshal(text, r); err != nil || r.Format == 0 {
		return nil, fmt.Errorf("%s is no %s of 'diarchy compare'", path, ResultFile)
	}
	if r.Format != Format {
		return nil, fmt.Errorf("%s has format %d and this program reads format %d: repeat the comparison with this version", path, r.Format, Format)
	}
	if l := r.Work.Layout; l != nil {
		if err := l.check(); err != nil {
			return nil, fmt.Errorf("%s has a layout that no comparison can have run on: %w", path, err)
		}
	} else if len(r.Placements) > 0 {
		return nil, fmt.Errorf("%s has places of a leader, and no layout", path)
	}
	return r, nil
}

// HistogramOf decodes a Latency's histogram. It returns nil if there is none.
func HistogramOf(l Latency) (*hdrhistogram.Histogram, error) {
	if l.Histogram == "" {
		return nil, nil
	}
	return hdrhistogram.Decode([]byte(l.Histogram))
}

// plain replaces a character that is not fit for a file's name.
func plain(c rune) rune {
	if strings.ContainsRune(`/\:+=. `, c) {
		return '-'
	}
	return c
}
