// Package report turns a comparison into a page with charts: one self-contained HTML file,
// which can also be printed. It needs only a [compare.Result]. page.go builds the page's
// sections. kit.go has the code that all charts share.
//
// Audience: programs that use package compare.
package report

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/compare"
)

// File is the page's file name.
const File = "report.html"

// Write writes the page to File in dir, which must exist. baseline is an older comparison to
// compare with, or nil. Write fails if [compare.Baseline] does not accept baseline.
func Write(dir string, r, baseline *compare.Result) error {
	page, err := Page(r, baseline)
	if err != nil {
		return err
	}
	name := filepath.Join(dir, File)
	if err := os.WriteFile(name+".part", page, 0o644); err != nil {
		return err
	}
	return os.Rename(name+".part", name) // atomic: a browser sees either the old or the new page
}

// Page returns the page that Write would write.
func Page(r, baseline *compare.Result) ([]byte, error) {
	p := &page{Result: r, wrong: compare.Wrong(r), findings: compare.Judge(r)}
	if baseline != nil {
		caution, err := compare.Baseline(baseline, r)
		if err != nil {
			return nil, err
		}
		p.compareWith(baseline, caution)
	}
	p.build()
	var b bytes.Buffer
	if err := pageTemplate.Execute(&b, p); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}
