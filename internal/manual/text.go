package manual

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/mitchellh/go-wordwrap"
	"github.com/yuin/goldmark/ast"
	tables "github.com/yuin/goldmark/extension/ast"
	"github.com/yuin/goldmark/util"
)

// Text renders the article for a terminal of the given width. Code is never wrapped, so that it can be copied.
// Links become footnotes with the command that shows the linked page.
func (a Article) Text(width int) string {
	var r textRenderer
	var out []string
	for _, e := range a {
		var doc ast.Node
		doc, r.src = e.parse()
		r.page = e.page
		out = append(out, r.blocks(doc, width)+"\n")
	}
	var notes strings.Builder
	for i, note := range r.footnotes {
		fmt.Fprintf(&notes, "[%d] %s\n", i+1, note)
	}
	if notes.Len() > 0 {
		out = append(out, notes.String())
	}
	return strings.ReplaceAll(strings.Join(out, "\n"), noBreak, " ")
}

// noBreak stands for a space at which no line may end.
const noBreak = "\x00"

type textRenderer struct {
	page      string
	src       []byte
	footnotes []string
}

func (r *textRenderer) blocks(parent ast.Node, width int) string {
	var out []string
	for n := range children(parent) {
		if text := r.block(n, width); text != "" {
			out = append(out, text)
		}
	}
	return strings.Join(out, "\n\n")
}

func (r *textRenderer) block(n ast.Node, width int) string {
	switch n := n.(type) {
	case *ast.Heading:
		title, rule := r.inline(n), "-"
		if n.Level == 1 {
			rule = "="
		}
		return title + "\n" + strings.Repeat(rule, utf8.RuneCountInString(title))
	case *ast.Paragraph, *ast.TextBlock:
		return wrap(r.inline(n), width)
	case *ast.CodeBlock, *ast.FencedCodeBlock:
		return hang("    ", strings.TrimRight(string(n.Lines().Value(r.src)), "\n"))
	case *ast.List:
		return r.list(n, width)
	case *tables.Table:
		return r.table(n, width)
	}
	return r.blocks(n, width)
}

func (r *textRenderer) list(n *ast.List, width int) string {
	var items []string
	for item := range children(n) {
		marker := "- "
		if n.IsOrdered() {
			marker = fmt.Sprintf("%d. ", n.Start+len(items))
		}
		items = append(items, hang(marker, r.blocks(item, width-len(marker))))
	}
	if n.IsTight {
		return strings.Join(items, "\n")
	}
	return strings.Join(items, "\n\n")
}

// table aligns the columns if they fit. Otherwise each row becomes a paragraph.
func (r *textRenderer) table(n *tables.Table, width int) string {
	var rows [][]string
	var aligned strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 0, 3, ' ', 0)
	for row := range children(n) {
		var cells []string
		for cell := range children(row) {
			cells = append(cells, r.inline(cell))
		}
		rows = append(rows, cells)
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush() // a Builder cannot fail
	lines, widest := strings.Split(strings.TrimSuffix(aligned.String(), "\n"), "\n"), 0
	for _, line := range lines {
		widest = max(widest, utf8.RuneCountInString(line))
	}
	if widest <= width {
		return strings.Join(slices.Insert(lines, 1, strings.Repeat("-", widest)), "\n")
	}
	var records []string
	for _, cells := range rows[1:] {
		var fields []string
		for i, cell := range cells {
			if cell != "" {
				fields = append(fields, wrap(strings.TrimPrefix(rows[0][i]+": "+cell, ": "), width-2))
			}
		}
		records = append(records, hang("- ", strings.Join(fields, "\n")))
	}
	return strings.Join(records, "\n\n")
}

func (r *textRenderer) inline(parent ast.Node) string {
	var out strings.Builder
	for n := range children(parent) {
		switch n := n.(type) {
		case *ast.Text:
			text := n.Value(r.src)
			if !n.IsRaw() {
				text = util.ResolveEntityNames(util.UnescapePunctuations(text))
			}
			out.Write(text)
			if n.SoftLineBreak() || n.HardLineBreak() {
				out.WriteByte(' ')
			}
		case *ast.CodeSpan:
			out.WriteString("`" + strings.NewReplacer(" ", noBreak, "\n", noBreak).Replace(r.inline(n)) + "`")
		case *ast.Emphasis:
			out.WriteString("*" + r.inline(n) + "*")
		case *ast.AutoLink:
			out.Write(n.URL(r.src))
		case *ast.Link:
			fmt.Fprintf(&out, "%s%s[%d]", r.inline(n), noBreak, r.footnote(string(n.Destination)))
		default:
			out.WriteString(r.inline(n))
		}
	}
	return out.String()
}

func (r *textRenderer) footnote(destination string) (number int) {
	note, isPage := resolve(r.page, destination)
	if isPage {
		note = "diarchy explain " + note
	}
	if !slices.Contains(r.footnotes, note) {
		r.footnotes = append(r.footnotes, note)
	}
	return slices.Index(r.footnotes, note) + 1
}

func wrap(text string, width int) string {
	return wordwrap.WrapString(strings.Join(strings.Fields(text), " "), uint(max(0, width)))
}

// hang puts a marker before the first line, and indents the others to match.
func hang(marker, text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if line != "\n" {
			out.WriteString(marker)
		}
		out.WriteString(line)
		marker = strings.Repeat(" ", len(marker))
	}
	return out.String()
}
