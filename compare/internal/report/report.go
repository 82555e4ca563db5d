// Package report turns a comparison into a page with charts: one self-contained HTML file,
// which can also be printed. It needs only a [compare.Result]. page.go builds the page's
// sections. kit.go has the code that all charts share.
package report

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// File is the page's file name.
const File = "report.html"

// Write writes the page to File in dir, which must exist, and each of its sequence diagrams to an SVG file.
// baseline is an older comparison to compare with, or nil. Write fails if [compare.Baseline] does not accept baseline.
func Write(dir string, r, baseline *compare.Result) error {
	p, text, err := render(r, baseline)
	if err != nil {
		return err
	}
	if err := durable.WriteFile(filepath.Join(dir, File), text); err != nil { // atomic: a browser sees either the old or the new page
		return err
	}
	for _, s := range p.How {
		if len(s.scenes) == 0 {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, s.ID+".svg"), []byte(diagram.Sheet(s.scenes, diagram.Options{})), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Page returns the page that Write would write.
func Page(r, baseline *compare.Result) ([]byte, error) {
	_, text, err := render(r, baseline)
	return text, err
}

// HasWinner reports whether the first table marks an engine as ahead.
func (p *page) HasWinner() bool {
	return slices.ContainsFunc(p.Advice.Figures, func(f compare.Figure) bool { return f.Ahead != "" })
}

// With returns the data for the template of a section.
func (p *page) With(s section) any {
	return struct {
		section
		Page *page
	}{s, p}
}

func render(r, baseline *compare.Result) (*page, []byte, error) {
	p := &page{Result: r, wrong: compare.Wrong(r), findings: compare.Judge(r)}
	if baseline != nil {
		caution, err := compare.Baseline(baseline, r)
		if err != nil {
			return nil, nil, err
		}
		p.compareWith(baseline, caution)
	}
	p.build()
	var b bytes.Buffer
	if err := pageTemplate.Execute(&b, p); err != nil {
		return nil, nil, err
	}
	return p, b.Bytes(), nil
}
