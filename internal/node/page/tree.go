package page

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/machine/outline"
)

// treeView is a part of a machine's state.
type treeView struct {
	Age, Err       string
	Crumbs         []linkView // from the whole state to this part
	Previous, Next string     // links
	Range          string
	Root           *branch
}

type linkView struct{ Text, Link string }

// A branch is a value of the state.
type branch struct {
	Key string
	// Path tells the script which branch this is. It is a checksum, because paths can be long.
	Path uint32
	// Text is the value, or the preview of a collection. Class is its colour.
	Text, Class, Note string
	Open              bool
	Members           []branch
	Columns           []string // set for a table, whose Members are its rows
	More              linkView // set if the value is cut
}

const (
	previewChars = 100
	crumbsMax    = 8 // each has a link with its whole path
)

func treeOf(s *service.State, q query, now time.Time) (t treeView) {
	g := grower{group: q.group, now: now, tables: s.Tables, cuts: map[string]service.StateCut{}}
	t.Crumbs = []linkView{{"State", g.link("", 0)}}
	keys, joined := outline.Split(q.path), new(strings.Builder)
	for i, key := range keys {
		joined.WriteString(outline.Join("", key))
		if left := len(keys) - i; left <= crumbsMax {
			t.Crumbs = append(t.Crumbs, linkView{quoted(key, previewBytes), g.link(joined.String(), 0)})
		} else if left == crumbsMax+1 {
			t.Crumbs = append(t.Crumbs, linkView{"…", g.link(joined.String(), 0)})
		}
	}
	path := joined.String()
	if len(s.Value) == 0 {
		return t
	}
	if t.Age = fmt.Sprintf("after command %d", s.Number); s.Current {
		t.Age += ", up to date"
	} else {
		t.Age += ", captured " + ago(s.Age)
	}
	for _, c := range s.Cuts {
		g.cuts[c.Path] = c
	}
	t.Root = new(g.grow("", path, s.Value, 0))
	if c, ok := g.cuts[path]; ok {
		t.Range = fmt.Sprintf("%s–%s of %s", count(uint64(min(c.From+1, c.Size))), count(uint64(min(c.From+c.Shown, c.Size))), countOf(c, 0))
		if c.From > 0 {
			t.Previous = g.link(path, max(0, min(c.From, c.Size)-max(c.Shown, membersShown)))
		}
		if c.From+c.Shown < c.Size {
			t.Next = g.link(path, c.From+c.Shown)
		}
	}
	return t
}

// countOf returns the size of a cut value, without some of its members.
func countOf(c service.StateCut, without int64) string {
	if c.AtLeast {
		return count(uint64(c.Size-without)) + "+"
	}
	return count(uint64(c.Size - without))
}

// A grower makes the branches of one tree.
type grower struct {
	group  string
	now    time.Time
	tables bool // the state is a database
	cuts   map[string]service.StateCut
}

func (g *grower) link(path string, from int64) string {
	return "./?" + url.Values{"group": {g.group}, "path": {path}, "from": {strconv.FormatInt(from, 10)}}.Encode()
}

func (g *grower) grow(key, path string, value json.RawMessage, depth int) branch {
	b := branch{Key: quoted(key, previewBytes), Path: crc32.ChecksumIEEE([]byte(path)), Text: string(value), Class: "word", Open: depth == 1}
	cut, isCut := g.cuts[path]
	if isCut {
		b.More = linkView{countOf(cut, cut.Shown) + " more", g.link(path, cut.Shown)}
	}
	d := json.NewDecoder(bytes.NewReader(value))
	switch first, _ := d.Token(); first := first.(type) {
	case string:
		if b.Text, b.Class = `"`+display.Cell(first)+`"`, "text"; depth == 0 {
			b.Text = display.Text(first)
		}
		if at, err := time.Parse(time.RFC3339, first); err == nil && at.After(g.now) {
			b.Note = "in " + roughly(at.Sub(g.now))
		}
		if isCut {
			b.More.Link = g.link(path, 0)
		}
	case json.Delim:
		var previews []string
		for i := cut.From; d.More(); i++ {
			name, member := any(strconv.FormatInt(i, 10)), json.RawMessage{}
			if first == '{' {
				name, _ = d.Token()
			}
			if d.Decode(&member) != nil {
				break
			}
			m := g.grow(fmt.Sprint(name), outline.Join(path, fmt.Sprint(name)), member, depth+1)
			if b.Members, previews = append(b.Members, m), append(previews, m.Text); first == '{' {
				previews[len(previews)-1] = m.Key + ": " + m.Text
			}
			if m.Class == "text" && b.Note == "" { // a timer shows its time while it is folded
				b.Note = m.Note
			}
		}
		preview := strings.Join(previews, ", ")
		if short := fmt.Sprintf("%.*s", previewChars, preview); isCut || short != preview {
			preview = short + "…"
		}
		if b.Text, b.Class = fmt.Sprintf("%c%s%c", first, preview, value[len(value)-1]), "many"; b.Note == "" && (depth == 1 || isCut) {
			b.Note = count(uint64(max(cut.Size, int64(len(b.Members)))))
		}
		if g.tables && first == '[' {
			b.makeTable(cut)
		}
	}
	return b
}

// makeTable takes the columns from the first row.
func (b *branch) makeTable(cut service.StateCut) {
	cut.Size = max(cut.Size, int64(len(b.Members)))
	if b.Text, b.Note = "", countOf(cut, 0)+" rows"; cut.Size == 1 {
		b.Note = "1 row"
	}
	if len(b.Members) == 0 {
		b.Text = b.Note
		return
	}
	for _, cell := range b.Members[0].Members {
		b.Columns = append(b.Columns, cell.Key)
	}
}
