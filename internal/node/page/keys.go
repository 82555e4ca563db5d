package page

import (
	"bytes"
	"encoding/hex"
	"errors"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

const (
	keysShown = 50
	// How many bytes are shown: of a key or value in the list, of a text, and of a binary value.
	previewBytes = 120
	textBytes    = 64 << 10
	binaryBytes  = 4 << 10
)

// keysView has a page of a group's keys, or one value, or an error.
type keysView struct {
	Group, Prefix, After, Next string
	Token                      string // set if keys can be put and deleted
	Items                      []itemView
	Large                      bool // the items lack their values
	Value                      *itemView
	Err                        string
}

type itemView struct {
	Key, Shown, Value, Size, Revision, Expires string
	Escaped                                    bool // see valueText
}

// Keys writes the page with the keys of a group that runs the key-value machine. ?prefix and ?after
// choose the keys. ?key shows one value, and ?download with it sends the value as a file.
//
// The function read runs a query of that machine, and must check the viewer's rights to it. The
// page shows an error of read, and has the HTTP status that statusOf returns for it.
func (p *Page) Keys(w http.ResponseWriter, r *http.Request, group string, read func(query []byte) ([]byte, error), statusOf func(error) int) error {
	q := r.URL.Query()
	v := &keysView{Group: group, Prefix: q.Get("prefix"), After: q.Get("after"), Token: p.cfg.CommandToken}
	status := http.StatusOK
	var err error
	if q.Has("key") {
		var it kv.Item
		var found bool
		switch it, found, err = getItem(read, q.Get("key")); {
		case err != nil:
		case !found:
			status, v.Err = http.StatusNotFound, "There is no key "+quoted(q.Get("key"), previewBytes)+"."
		case q.Has("download"):
			return download(w, it)
		default:
			text, isEscaped := valueText(it.Value)
			shown := viewOf(it, quoted(it.Key, kv.MaxKeyBytes), text)
			shown.Escaped = isEscaped
			v.Value = &shown
		}
	} else {
		err = v.list(read)
	}
	if err != nil {
		status, v.Err = statusOf(err), err.Error()
	}
	html, err := execute("keys", v)
	if err != nil {
		return err
	}
	return p.write(w, status, document{
		Title: p.title("Keys", group), Group: group, Root: "../../", Parts: []part{{"keys", html}},
		Script: v.Token != "", Confined: p.cfg.ShowsCluster != nil && !p.cfg.ShowsCluster(r, group),
	})
}

// KeyCommand returns the command that a form on the page of keys has posted to that page, and a relative link to
// where its effect shows. The caller must check the form's field "token".
func KeyCommand(r *http.Request) (command []byte, next string, err error) {
	q, key := r.URL.Query(), r.PostFormValue("key")
	to := url.Values{"prefix": {q.Get("prefix")}}
	switch r.PostFormValue("do") {
	case "put":
		command = kv.Put(key, []byte(r.PostFormValue("value")), 0)
		to.Set("key", key)
	case "delete": // the key is in the URL, because a field would change its line ends and invalid bytes
		command = kv.Delete(q.Get("key"))
	default:
		return nil, "", errors.New("expected put or delete")
	}
	return command, "kv?" + to.Encode(), kv.CheckCommand(command)
}

func getItem(read func([]byte) ([]byte, error), key string) (kv.Item, bool, error) {
	answer, err := read(kv.GetQuery(key))
	if err != nil {
		return kv.Item{}, false, err
	}
	return kv.DecodeItem(answer)
}

func (v *keysView) list(read func([]byte) ([]byte, error)) error {
	answer, err := read(kv.ListQuery(kv.List{Prefix: v.Prefix, After: v.After, Limit: keysShown, KeysOnly: v.Large}))
	if err != nil {
		return err
	}
	items, more, err := kv.DecodeList(answer)
	if err != nil {
		return err
	}
	if more && len(items) < keysShown && !v.Large { // the values have filled the answer
		v.Large = true
		return v.list(read)
	}
	for _, it := range items {
		value := "…"
		if !v.Large {
			value = quoted(string(it.Value), previewBytes)
		}
		if v.Items = append(v.Items, viewOf(it, quoted(it.Key, previewBytes), value)); more {
			v.Next = it.Key
		}
	}
	return nil
}

func viewOf(it kv.Item, key, value string) itemView {
	out := itemView{Key: it.Key, Shown: key, Value: value, Size: english.Plural(len(it.Value), "byte", ""), Revision: strconv.FormatUint(it.Revision, 10)}
	if it.Expires != 0 {
		out.Expires = time.Unix(0, it.Expires).UTC().Format(time.RFC3339)
	}
	return out
}

// download sends a value so that no browser interprets it.
func download(w http.ResponseWriter, it kv.Item) error {
	name := strings.NewReplacer("/", "_", `\`, "_").Replace(display.Cell(cut(it.Key, previewBytes)))
	h := w.Header()
	Guard(h)
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name + ".bin"}))
	h.Set("Cache-Control", "no-store")
	_, err := w.Write(it.Value)
	return err
}

// cut returns at most n bytes of s, and does not split a character.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for back := 1; back < utf8.UTFMax && !utf8.RuneStart(s[n]); back++ {
		n--
	}
	return s[:n]
}

// quoted returns the first n bytes of s as one line. It uses Go's quoting if the text has
// characters that cannot be seen, or could be mistaken for a quoted one.
func quoted(s string, n int) string {
	out := cut(s, n)
	whole := len(out) == len(s)
	if out == "" || out[0] == '"' || strings.TrimSpace(out) != out || !utf8.ValidString(out) ||
		strings.ContainsFunc(out, func(r rune) bool { return !unicode.IsPrint(r) }) {
		out = strconv.Quote(out)
	}
	if !whole {
		out += "…"
	}
	return out
}

// valueText returns the beginning of a value: as it is if it is text, or else as a hex dump. If the page has to escape
// some of the text's characters, its backslashes are doubled, so that no other value looks the same.
func valueText(b []byte) (text string, isEscaped bool) {
	text = cut(string(b), textBytes)
	shown := len(text)
	if !utf8.Valid(b) || bytes.ContainsFunc(b, func(r rune) bool { return unicode.IsControl(r) && !strings.ContainsRune("\t\r\n", r) }) {
		shown = min(len(b), binaryBytes)
		text = hex.Dump(b[:shown])
	}
	lines := strings.ReplaceAll(text, "\r\n", "\n")
	isEscaped = display.Text(lines) != lines
	if isEscaped {
		text = strings.ReplaceAll(text, `\`, `\\`)
	}
	if shown < len(b) {
		text += "\n… and " + english.Plural(len(b)-shown, "more byte", "")
	}
	return text, isEscaped
}
