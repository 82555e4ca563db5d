package manual

import (
	"html/template"
	"net/url"
	"strings"

	"github.com/yuin/goldmark/ast"
)

// HTML renders the article about a name for the web UI. It returns "" for an unknown name.
func HTML(name string) template.HTML {
	var out strings.Builder
	for _, e := range Lookup(name) {
		doc, src := e.parse()
		redirectLinks(e.page, doc)
		_ = newMarkdown().Renderer().Render(&out, src, doc) // a Builder cannot fail
	}
	return template.HTML(out.String()) //nolint:gosec // only the manual is rendered, and goldmark omits raw HTML
}

// redirectLinks points links at the web UI. It replaces images, and links that leave the manual, with their text.
func redirectLinks(page string, parent ast.Node) {
	for n := range children(parent) {
		redirectLinks(page, n)
		switch n := n.(type) {
		case *ast.Link:
			if target, isPage := resolve(page, string(n.Destination)); isPage {
				n.Destination = []byte("./?explain=" + url.QueryEscape(target))
			} else {
				n.AppendChild(n, ast.NewString([]byte(" ("+target+")")))
				unwrap(n)
			}
		case *ast.Image:
			unwrap(n)
		}
	}
}

func unwrap(n ast.Node) {
	parent := n.Parent()
	for child := range children(n) {
		parent.InsertBefore(parent, n, child)
	}
	parent.RemoveChild(parent, n)
}
