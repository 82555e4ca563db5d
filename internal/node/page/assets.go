package page

import (
	"cmp"
	"crypto/sha256"
	_ "embed" // for the page's assets
	"encoding/hex"
	"html/template"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/text/display"
)

//go:embed page.html
var pageHTML string

//go:embed machine.html
var machineHTML string

//go:embed page.css
var pageCSS []byte

//go:embed page.js
var pageJS []byte

// stamp is a hash of the assets. Their URLs contain it, so browsers can cache the assets forever.
var stamp = func() string {
	h := sha256.New()
	h.Write(pageCSS)
	h.Write(pageJS)
	return hex.EncodeToString(h.Sum(nil)[:6])
}()

// ServeStyle serves the page's style sheet. It needs no permission.
func ServeStyle(w http.ResponseWriter, _ *http.Request) error {
	return serveAsset(w, "text/css; charset=utf-8", pageCSS)
}

// ServeScript serves the page's script. It needs no permission.
func ServeScript(w http.ResponseWriter, _ *http.Request) error {
	return serveAsset(w, "text/javascript; charset=utf-8", pageJS)
}

func serveAsset(w http.ResponseWriter, kind string, b []byte) error {
	h := w.Header()
	Guard(h)
	h.Set("Content-Type", kind)
	h.Set("Cache-Control", "public, max-age=31536000, immutable")
	_, err := w.Write(b)
	return err
}

var templates = template.Must(template.New("page").Parse(pageHTML + machineHTML))

// part is the content of the element with this id. Each part is updated separately.
type part struct {
	ID   string        `json:"id"`
	HTML template.HTML `json:"html"`
}

// Begins and Ends report whether the part is the first or the last one of the machine.
func (p part) Begins() bool { return p.ID == machineParts[0] }
func (p part) Ends() bool   { return p.ID == machineParts[len(machineParts)-1] }

// draw renders the parts of a view, from the top of the page to its bottom.
func (p *Page) draw(v *view) ([]part, error) {
	names := []string{"state", "panel", "groups", "nodes", "changes"}
	if v.Group != "" {
		names[3] = "members"
	}
	if v.Machine != nil && p.cfg.MachineFirst {
		names = slices.Concat(machineParts, names)
	} else if v.Machine != nil { // a halt needs much room, and must not move the rest
		names = append(names, machineParts...)
	}
	if p.cfg.Alert != nil {
		v.Alert, names = p.cfg.Alert(), slices.Insert(names, 0, "alert")
	}
	var out []part
	for _, name := range names {
		var html template.HTML
		var err error
		switch {
		case name != "panel":
			html, err = execute(name, v)
		case p.cfg.Panel != nil:
			html, err = p.cfg.Panel(v.scene)
			html = visible(string(html))
		default:
			continue
		}
		if err != nil {
			return nil, err
		}
		out = append(out, part{name, html})
	}
	return out, nil
}

func execute(name string, data any) (template.HTML, error) {
	var b strings.Builder
	err := templates.ExecuteTemplate(&b, name, data)
	return visible(b.String()), err
}

// visible escapes the characters that could hide or reorder text, such as U+202E. Every page passes through it, so
// no field needs care. Links are not affected, because they are percent-encoded.
func visible(html string) template.HTML {
	return template.HTML(display.Text(strings.ReplaceAll(html, "\r\n", "\n"))) //nolint:gosec // html/template has escaped the values
}

// document is a complete HTML page. It is live if it has a Clock.
type document struct {
	Title, Clock, Group  string
	Old                  string // as in view
	Script               bool   // it needs the script, although it is not live
	Confined             bool   // the viewer may open no other page
	Root                 string // the path to the front page; all links are relative, so that a proxy can add a prefix
	Reload               bool   // reload the page in a browser without JavaScript
	Parts                []part
	Name, Version, Stamp string
	Links                bool // the same port serves the API
}

func (p *Page) write(w http.ResponseWriter, status int, d document) error {
	d.Name, d.Version, d.Links = p.cfg.Name, p.cfg.Version, p.cfg.Panel == nil && !d.Confined
	return d.write(w, status)
}

func (d document) write(w http.ResponseWriter, status int) error {
	d.Root, d.Stamp = cmp.Or(d.Root, "./"), stamp
	html, err := execute("page", d)
	if err != nil {
		return err
	}
	h := w.Header()
	Guard(h)
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, err = io.WriteString(w, string(html))
	return err
}

// title joins the words that are not empty with the page's name.
func (p *Page) title(words ...string) string {
	return strings.Join(slices.DeleteFunc(append(words, p.cfg.Name, "Diarchy"), func(w string) bool { return w == "" }), " · ")
}
