package page

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// browse returns a function that gets the page of keys of a real machine with these items.
func browse(t *testing.T, items map[string]string) func(query string) *httptest.ResponseRecorder {
	m, b := kv.New(), fsm.Batch{}
	for key, value := range items {
		b.Entries = append(b.Entries, fsm.Entry{Index: uint64(len(b.Entries) + 1), Data: kv.Put(key, []byte(value), 0)})
	}
	if err := m.Apply(t.Context(), b, make([]fsm.Result, len(b.Entries))); err != nil {
		t.Fatal(err)
	}
	p := New(Config{})
	t.Cleanup(p.Close)
	return func(query string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		read := func(q []byte) ([]byte, error) { return m.Query(t.Context(), fsm.Query{Data: q}) }
		if err := p.Keys(w, httptest.NewRequest(http.MethodGet, "/"+query, nil), "g", read, func(error) int { return http.StatusBadRequest }); err != nil {
			t.Fatal(err)
		}
		return w
	}
}

// Following the page's own links leads to every key and its exact value. No page is large, and
// none has a user's markup.
func TestEveryKeyCanBeReached(t *testing.T) {
	items := map[string]string{
		`"><q>`: "</pre><q>", "..": "dots", "a&b=c#d+e %41": "", "\xff\xfe": "\x00\x01\xff", "line\r\nbreak": "x",
		strings.Repeat("é", 2000): strings.Repeat("é", 400_000), "large": strings.Repeat("\x00", 900_000),
	}
	for i := range keysShown {
		items[fmt.Sprint("k", i)] = fmt.Sprint(i)
	}
	get := browse(t, items)
	links := func(query, pattern string) (out []string) {
		page := get(query).Body.String()
		if len(page) > 100<<10 || strings.Contains(page, "<q>") {
			t.Errorf("%.40s has %d bytes, or markup of a user", query, len(page))
		}
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
			out = append(out, html.UnescapeString(m[1]))
		}
		return out
	}
	pages := 0
	for next := []string{""}; len(next) > 0; next = links(next[0], `href="([^"]*)">Next`) {
		pages++
		for _, key := range links(next[0], `href="(\?prefix=&amp;key=[^"]*)"`) {
			file := links(key, `href="([^"]*)">Download`)[0]
			name := httptest.NewRequest(http.MethodGet, "/"+file, nil).URL.Query().Get("key")
			if w := get(file); w.Body.String() != items[name] || w.Header().Get("Content-Type") != "application/octet-stream" {
				t.Errorf("key %.40q is downloaded as %.40q with %v", name, w.Body, w.Header())
			}
			delete(items, name)
		}
	}
	if len(items) > 0 || pages != 2 {
		t.Errorf("%d pages leave out %d keys", pages, len(items))
	}
	if w := get("?key=absent"); w.Code != http.StatusNotFound {
		t.Errorf("an absent key has status %d", w.Code)
	}
}

func TestInvisibleCharactersAreQuoted(t *testing.T) {
	for key, want := range map[string]string{
		"é/b c": "é/b c", "a\u202eb": `"a\u202eb"`, "a ": `"a "`, "\xff": `"\xff"`, `"a"`: `"\"a\""`, "aéééé": "aééé…",
	} {
		if got := quoted(key, 8); got != want {
			t.Errorf("%q is shown as %s, expected %s", key, got, want)
		}
	}
}

func TestEscapesInAValueCannotBeMistaken(t *testing.T) {
	get := browse(t, map[string]string{"typed": `a\u202e` + "\r\n", "hidden": "a\u202e", "both": `a\u202e` + "\u202e"})
	for key, want := range map[string]string{"typed": `a\u202e` + "\n<", "hidden": `a\u202e<`, "both": `a\\u202e\u202e<`} {
		page := get("?key=" + key).Body.String()
		if !strings.Contains(page, want) || strings.Contains(page, "shown with escapes") == (key == "typed") {
			t.Errorf("%s: expected %q in\n%s", key, want, page)
		}
	}
}

func TestKeyValueCommandsAreReadable(t *testing.T) {
	m, large := &machineView{Keys: true}, kv.Put("a", make([]byte, 1000), 0)
	for want, command := range map[string][]byte{"delete a": kv.Delete("a"), "put a … (1,006 bytes)": large} {
		if got := m.commandText(service.ExcerptOf(command), nil); got != want {
			t.Errorf("%q, expected %q", got, want)
		}
	}
}
