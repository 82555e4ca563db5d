// Package manual looks up problems, alerts, error codes and pages in the embedded manual, and renders them
// for a terminal or a browser. It has no explanations of its own: index.go reads the tables of the reference
// pages, so a new row there needs no change here. Read manual.go first.
package manual

import (
	"cmp"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/docs"
	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/text"
)

// An Article is everything that the manual says about one name.
type Article []excerpt

// An excerpt is Markdown whose links are relative to a page.
type excerpt struct{ page, markdown string }

// Lookup returns the article about an entry, a page such as "runbooks/quota", or a section such as "runbooks/quota#fix".
// It returns nil for an unknown name.
func Lookup(name string) Article {
	var article Article
	for _, e := range entriesNamed(name) {
		article = append(article, excerpt{markdown: e.markdown()})
		for _, part := range readPage(e.Runbook) { // a shared runbook follows the last of its entries
			article = append(slices.DeleteFunc(article, func(x excerpt) bool { return x == part }), part)
		}
	}
	if article != nil {
		return article
	}
	return readPage(cmp.Or(topics[strings.ToLower(name)], name))
}

// topics are common words for which no page is named.
var topics = map[string]string{
	"trace":      "operating/diagnostics",
	"traces":     "operating/diagnostics",
	"tracing":    "operating/diagnostics",
	"waited_for": "runbooks/slow-commands",
}

// Pages returns the names of all pages.
func Pages() (names []string) {
	_ = fs.WalkDir(docs.Pages, ".", func(file string, _ fs.DirEntry, _ error) error { // embedded files cannot fail
		if name, ok := strings.CutSuffix(file, ".md"); ok {
			names = append(names, name)
		}
		return nil
	})
	return names
}

// source returns a page's Markdown, or "". A checkout on Windows may have changed the line endings.
func source(page string) string {
	b, _ := docs.Pages.ReadFile(page + ".md")
	return strings.ReplaceAll(string(b), "\r\n", "\n")
}

// readPage also accepts a page's path, as messages print it. The pages for operators need no folder.
func readPage(name string) Article {
	name, anchor, _ := strings.Cut(name, "#")
	name = strings.TrimSuffix(strings.TrimPrefix(name, "docs/"), ".md")
	for _, page := range []string{name, path.Join(name, "README"), "runbooks/" + name, "operating/" + name} {
		found := excerpt{page, source(page)}
		if anchor != "" {
			found = found.section(anchor)
		}
		if name != "" && found.markdown != "" {
			return Article{found}
		}
	}
	return nil
}

func newMarkdown() goldmark.Markdown {
	// The web UI's content security policy forbids the style attribute.
	return goldmark.New(goldmark.WithExtensions(extension.NewTable(extension.WithTableCellAlignMethod(extension.TableCellAlignNone))))
}

func (e excerpt) parse() (ast.Node, []byte) {
	src := []byte(e.markdown)
	return newMarkdown().Parser().Parse(text.NewReader(src)), src
}

var notInAnchor = regexp.MustCompile(`[^\w\- ]`)

func anchorOf(heading string) string {
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// section returns a heading's text and subsections, or the zero value.
func (e excerpt) section(anchor string) excerpt {
	doc, src := e.parse()
	level, from, to := 0, 0, len(src)
	for n := range children(doc) {
		h, ok := n.(*ast.Heading)
		if !ok || h.Lines().Len() == 0 {
			continue
		}
		line := strings.LastIndexByte(e.markdown[:h.Lines().At(0).Start], '\n') + 1
		if h.Level <= level {
			to = line
			break
		}
		if level == 0 && anchorOf(string(h.Lines().Value(src))) == anchor {
			level, from = h.Level, line
		}
	}
	if level == 0 {
		return excerpt{}
	}
	return excerpt{e.page, e.markdown[from:to] + "\n\nThis is a section of [" + e.page + "](" + path.Base(e.page) + ".md).\n"}
}

// resolve returns the name for Lookup of a link's destination. For anything but a page, it returns the URL
// or the path in the repository.
func resolve(page, destination string) (target string, isPage bool) {
	if strings.Contains(destination, "://") {
		return destination, false
	}
	file, anchor, _ := strings.Cut(destination, "#")
	if file != "" {
		file = path.Join(path.Dir(page), file)
		page = strings.TrimSuffix(file, ".md")
	}
	if readPage(page) == nil {
		return path.Join("docs", file), false
	}
	return strings.TrimSuffix(page+"#"+anchor, "#"), true
}

// children lets the loop's body detach the current child.
func children(parent ast.Node) func(yield func(ast.Node) bool) {
	return func(yield func(ast.Node) bool) {
		for n := parent.FirstChild(); n != nil; {
			next := n.NextSibling()
			if !yield(n) {
				return
			}
			n = next
		}
	}
}
