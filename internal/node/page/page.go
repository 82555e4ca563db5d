// Package page is the status page of a cluster, for people. The front page has the problems, the
// groups and the nodes. Each group has a page with its replicas, charts, members and leader
// changes and its machine, and one with its keys. The server renders everything, so the pages can be read without
// JavaScript; a small script applies the changes.
//
// The page judges nothing: it shows service.ClusterHealth and service.GroupStatus. It polls its
// Source only while somebody views it, once for all viewers. The package depends on no engine.
// It defines no HTTP routes: package server defines them.
//
// Read watch.go for the polling, view.go for the data given to the templates, and
// page.html for the page itself. changes.go merges what the replicas say of leader changes.
// machine.go, tree.go and machine.html show a group's machine.
package page

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Source is where the page gets its data: a part of service.Service. The page asks for the status of only those
// groups that it shows with charts. The page of a group shows its machine to all who may see the page.
type Source interface {
	Groups(ctx context.Context) ([]service.GroupInfo, error)
	GroupStatus(ctx context.Context, group string) (service.GroupStatus, error)
	Nodes(ctx context.Context) ([]service.NodeInfo, error)
	ClusterHealth(ctx context.Context) (service.ClusterHealth, error)
	State(ctx context.Context, group string, q service.StateQuery) (service.State, error)
	Activity(ctx context.Context, group string, q service.ActivityQuery) (service.Activity, error)
}

// Config configures a page. Only Source is required.
type Config struct {
	Source Source
	// Numbers returns how many commands each group has executed. It is called several times a
	// second, so it must be fast. If a group is missing in the result, the page uses
	// GroupStatus. Numbers may be nil.
	Numbers func(ctx context.Context) map[string]uint64
	// NumbersOf is used instead of Numbers if it is set. It is asked only about the groups that
	// are shown with charts.
	NumbersOf func(ctx context.Context, groups []string) map[string]uint64
	// Keys is true if GET /groups/NAME/kv leads to Page.Keys. The page then links to it.
	Keys bool
	// Name is the title of the page, such as the node's name. Version is shown in the
	// footer.
	Name, Version string
	// TermText formats a term in the words of the group's engine; nil formats "term N".
	TermText func(engine string, term engine.Term) string
	// Missing returns the reasons why this node is not ready; may be nil.
	Missing func() []string
	// Panel, if set, returns HTML that is shown above the groups, for example buttons.
	Panel func(Scene) (template.HTML, error)
	// Alert, if set, returns a text for the top of each live page, or "".
	Alert func() string
	// ShowsCluster reports whether a viewer of a group's keys may open the other pages. With nil, everybody may.
	ShowsCluster func(r *http.Request, group string) bool
	// ShowsOutput reports whether a viewer may see what a group's plugin prints. With nil, nobody may.
	ShowsOutput func(r *http.Request, group string) bool
	// ShowsHistory reports whether a viewer may see a group's recent commands and events. With nil, everybody may.
	ShowsHistory func(r *http.Request, group string) bool
	// CommandToken, if set, lets the form send commands, and not only queries. The form posts to the routes
	// of the API, with the token in the header TokenHeader. It also gives the page of keys forms that put and
	// delete: see KeyCommand.
	CommandToken string
	// MachineFirst is for the machine's author, whose saves reach the groups: a group's page begins with its machine.
	MachineFirst bool
	// Explain returns the runbook of a problem or another part of the manual, or "". With nil, problems have no links.
	Explain func(name string) template.HTML
	// ViewersMax limits how many viewers get live updates; default 64.
	ViewersMax int
	Logger     *slog.Logger
}

// TokenHeader has the Config.CommandToken in the requests of the form.
const TokenHeader = "Diarchy-Page-Token"

// Scene is the argument of Config.Panel. Leads maps a node's name to the groups that the node
// leads. Groups are all groups but the internal one.
type Scene struct {
	Leads  map[string][]Label
	Groups []SceneGroup
}

// SceneGroup is a group with the engine that it runs on.
type SceneGroup struct {
	Label
	Engine string
}

// Label is a group's name and the CSS class with its engine's colour.
type Label struct{ Group, Class string }

// Page is a status page. Its methods are safe for concurrent use. Call Close when the page is no
// longer needed.
type Page struct {
	cfg    Config
	ctx    context.Context
	cancel context.CancelFunc
	// loops counts the goroutines that poll.
	loops sync.WaitGroup
	// pollNow triggers a poll.
	pollNow chan struct{}

	mu         sync.Mutex
	closed     bool
	lastViewed time.Time // when somebody last loaded the page
	// viewers has a channel for each stream of updates. It triggers an update.
	viewers map[chan struct{}]struct{}
	state   *clusterState // nil while nobody views the page
}

// New makes a page. It polls nothing until somebody views the page.
func New(c Config) *Page {
	if c.TermText == nil {
		c.TermText = func(_ string, t engine.Term) string { return fmt.Sprintf("term %d", t) }
	}
	if c.ViewersMax <= 0 {
		c.ViewersMax = 64
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if numbers := c.Numbers; c.NumbersOf == nil && numbers != nil {
		c.NumbersOf = func(ctx context.Context, _ []string) map[string]uint64 { return numbers(ctx) }
	}
	p := &Page{cfg: c, viewers: map[chan struct{}]struct{}{}, pollNow: make(chan struct{}, 1)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Close ends the polling and every viewer's stream.
func (p *Page) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	p.loops.Wait()
}

// policy is the Content-Security-Policy. It allows only the page's own style, script and
// connections.
const policy = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self' data:; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Guard sets the security headers of the page and its assets.
func Guard(h http.Header) {
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
}

// ErrClosed is returned by Whole and Events after Close.
var ErrClosed = errors.New("the page is closed")

// Whole writes the complete page in its current state. With ?group=NAME that is the page of a
// group, where ?path and ?from choose a part of its state. Otherwise it is the front page, and ?filter=WORDS and ?page=N choose the groups of its list.
// ?explain=NAME shows a runbook instead.
func (p *Page) Whole(w http.ResponseWriter, r *http.Request) error {
	if name := r.URL.Query().Get("explain"); name != "" {
		return p.explain(w, name)
	}
	q := p.queryOf(r)
	k, err := p.present(r.Context(), q)
	if err != nil {
		return err
	}
	v := p.newView(k, q, time.Now())
	p.inspect(r.Context(), v, q, new(inspection))
	parts, err := p.draw(v)
	if err != nil {
		return err
	}
	status := http.StatusOK
	if v.Absent {
		status = http.StatusNotFound
	}
	// A reload would wipe out what somebody types into the list's filter.
	return p.write(w, status, document{Title: v.Title, Clock: v.Clock, Old: v.Old, Group: v.Group, Reload: v.List == nil, Parts: parts})
}

// explain does not poll, so it works whatever state the cluster is in.
func (p *Page) explain(w http.ResponseWriter, name string) error {
	var article template.HTML
	if p.cfg.Explain != nil {
		article = p.cfg.Explain(name)
	}
	if article == "" {
		return p.write(w, http.StatusNotFound, document{Title: p.title(), Parts: []part{{"manual", "<h1>No such runbook</h1>"}}})
	}
	return p.write(w, http.StatusOK, document{Title: p.title(name), Parts: []part{{"manual", article}}})
}

// Refuse writes a page that says why a request for a page has failed. It reveals nothing about the node.
func Refuse(w http.ResponseWriter, r *http.Request, status int, why string) error {
	html, err := execute("refusal", struct {
		Status, Why string
		Denied      bool
	}{http.StatusText(status), why, status == http.StatusForbidden && r.Header.Get("Authorization") != ""})
	if err != nil {
		return err
	}
	root := strings.Repeat("../", max(0, strings.Count(r.URL.EscapedPath(), "/")-1))
	return document{Title: "Diarchy", Root: root, Confined: true, Parts: []part{{"manual", html}}}.write(w, status)
}

// Refresh polls and redraws at once. Call it after a change that viewers should see.
func (p *Page) Refresh() {
	p.redraw()
	notify.Poke(p.pollNow)
}

func (p *Page) redraw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for v := range p.viewers {
		notify.Poke(v)
	}
}
