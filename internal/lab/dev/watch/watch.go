// Package watch serves the page of a cluster that 'diarchy dev' runs. It is like the page
// of a single node, with additional buttons. The buttons start a load, and kill, pause
// and disconnect nodes. So a user can watch both engines fail over side by side. Others switch
// a group's engine.
//
// The page runs in the process that started the nodes. So it keeps working if nodes fail.
// The nodes know nothing about the page.
package watch

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	_ "embed" // for the buttons' template
	"errors"
	"html/template"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/manual"
	"github.com/diarchy/diarchy/internal/node/page"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

//go:embed panel.html
var panelHTML string

var panel = template.Must(template.New("panel").Parse(panelHTML))

// site serves the page and handles its buttons.
type site struct {
	lab    *dev.Lab
	page   *page.Page
	source *source
	origin *http.CrossOriginProtection
	// token is random for each run and is part of the page's forms. So only somebody who
	// can read the page can use its buttons.
	token string
}

// Serve starts the page on the listener l, which must listen on loopback. The page's buttons call
// lab. The returned function stops the page and closes l. version and termText are for
// page.Config.
func Serve(lab *dev.Lab, l net.Listener, version string, termText func(string, engine.Term) string) (stop func()) {
	s := &site{lab: lab, source: newSource(lab), origin: http.NewCrossOriginProtection(), token: rand.Text()}
	s.page = page.New(page.Config{
		Source: s.source, NumbersOf: s.source.numbers, Keys: true, Name: "dev", Version: version, TermText: termText, Panel: s.panel, Explain: manual.HTML,
		CommandToken: s.token, Alert: lab.SaveFailure, MachineFirst: lab.Home() != "", ShowsOutput: func(*http.Request, string) bool { return true },
	})
	server := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 32 << 10}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l) // returns only after Close
	}()
	return func() {
		s.page.Close()
		_ = server.Close()
		<-done
		s.source.close()
	}
}

func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !isLocal(r.Host) {
		http.Error(w, "this page is only available on this machine", http.StatusForbidden)
		return
	}
	var err error
	switch r.Method + " " + r.URL.Path {
	case "GET /":
		if home := s.lab.Home(); home != "" && r.URL.RawQuery == "" {
			conclude(w, "./?"+url.Values{"group": {home}}.Encode(), nil)
		} else {
			err = s.page.Whole(w, r)
		}
	case "GET /events":
		err = s.page.Events(w, r)
	case "GET /page.css":
		err = page.ServeStyle(w, r)
	case "GET /page.js":
		err = page.ServeScript(w, r)
	case "POST /act":
		s.act(w, r)
	default:
		switch keys, form := keysPath.FindStringSubmatch(r.URL.Path), formPath.FindStringSubmatch(r.URL.Path); {
		case keys != nil && r.Method == http.MethodGet:
			err = s.keys(w, r, keys[1])
		case keys != nil && r.Method == http.MethodPost:
			s.writeKey(w, r, keys[1])
		case form != nil && r.Method == http.MethodPost:
			err = s.send(w, r, form[1], form[2] == "propose")
		default:
			http.NotFound(w, r)
		}
	}
	if err != nil && r.Context().Err() == nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// isLocal reports whether host is localhost or a loopback address. Any other name could be
// an attacker's domain name that resolves to this machine.
func isLocal(host string) bool {
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && ip.IsLoopback()
}

const formBytesMax = 4 << 10

// act performs a button's action. Browsers without JavaScript are redirected to the page.
func (s *site) act(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	if !s.admits(w, r, r.PostFormValue("token")) {
		return
	}
	var err error
	if act, target, _ := strings.Cut(r.PostFormValue("do"), " "); act == "switch" {
		engine, group, _ := strings.Cut(target, " ")
		err = s.lab.Switch(r.Context(), group, engine)
	} else {
		err = s.lab.Do(act, target)
	}
	s.page.Refresh()
	conclude(w, "./", err)
}

// conclude answers with the error, or else sends the browser to a relative link. http.Redirect would make that absolute.
func conclude(w http.ResponseWriter, next string, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Location", next)
	w.WriteHeader(http.StatusSeeOther)
}

// admits refuses a request unless it comes from the page.
func (s *site) admits(w http.ResponseWriter, r *http.Request, token string) bool {
	ok := s.origin.Check(r) == nil && subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) == 1
	if !ok {
		http.Error(w, "this request does not come from the current run's page: reload the page", http.StatusForbidden)
	}
	return ok
}

var formPath = regexp.MustCompile(`^/v1/groups/([^/]+)/(propose|query)$`)

const (
	commandBytesMax = 16 << 20 // the group has its own limit
	// answerWithin is long, because a call waits for its answer.
	answerWithin = 10 * time.Minute
)

// send passes a command or query from the page's form on to a group.
func (s *site) send(w http.ResponseWriter, r *http.Request, group string, isCommand bool) error {
	if !s.admits(w, r, r.Header.Get(page.TokenHeader)) {
		return nil
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, commandBytesMax))
	if err != nil {
		return err
	}
	g, err := s.lab.Group(group)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), answerWithin)
	defer cancel()
	var answer []byte
	if isCommand {
		result, failure := g.Propose(ctx, data)
		answer, err = result.Value, failure
	} else {
		result, failure := g.Query(ctx, data, client.ReadOptions{})
		answer, err = result.Value, failure
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return nil
	}
	page.Guard(w.Header())
	w.Header().Set("Content-Type", "application/octet-stream")
	_, err = w.Write(answer)
	return err
}

// nodeView is a node with its buttons on the page.
type nodeView struct {
	dev.NodeState
	Leads   []page.Label
	Buttons []button
}

type button struct {
	Do, Text   string
	IsDisabled bool
}

// groupView is a group with the engines to which it can switch.
type groupView struct {
	page.SceneGroup
	Others []string
}

// failoverView is a group's last failover.
type failoverView struct {
	dev.Failover
	Phases  string
	Diagram template.HTML
}

// keyWidth is that of the diagrams' key, in pixels. It fits on a phone.
const keyWidth = 350

// failoverViews reports whether any of its results has a diagram.
func failoverViews(all []dev.Failover) (out []failoverView, hasDiagram bool) {
	var scenes []diagram.Scene
	for _, f := range all {
		if f.Missing == "" {
			f.Scene.Title = f.Group + ", on " + f.Engine
			scenes = append(scenes, f.Scene)
		}
	}
	diagrams := diagram.Parts(scenes, diagram.Options{})
	for _, f := range all {
		v := failoverView{Failover: f, Phases: f.Missing}
		if f.Missing == "" {
			v.Diagram, diagrams = template.HTML(diagrams[0]), diagrams[1:] //nolint:gosec // the renderer escapes all texts
			v.Phases = "detection " + diagram.Duration(f.DetectionUS) + ", election " + diagram.Duration(f.ElectionUS)
		}
		if f.FirstCommitUS > 0 {
			v.Phases += ", first commit " + diagram.Duration(f.FirstCommitUS)
		}
		out = append(out, v)
	}
	return out, len(scenes) > 0
}

// buttonsOf returns a button for each fault, which causes it or undoes it. So no button ever takes the place of another fault's.
func buttonsOf(n dev.NodeState) []button {
	hasEnded := n.State == dev.StateEnded
	kill, pause, cut := button{dev.ActKill, "Kill", false}, button{dev.ActPause, "Pause", hasEnded}, button{dev.ActCut, "Cut off", hasEnded}
	if hasEnded {
		kill = button{Do: dev.ActStart, Text: "Restart"}
	}
	if n.State == dev.StatePaused {
		pause = button{Do: dev.ActResume, Text: "Resume"}
	}
	if n.IsCut {
		cut = button{Do: dev.ActHeal, Text: "Reconnect"}
	}
	return []button{kill, pause, cut}
}

func (s *site) panel(scene page.Scene) (template.HTML, error) {
	v := struct {
		Token           string
		Rate            int
		Mute            string
		Timeout         time.Duration
		Loaded, Follows bool
		Afresh          dev.Afresh
		Nodes           []nodeView
		Groups          []groupView
		Failovers       []failoverView
		HasDiagram      bool
		Key             template.HTML
	}{
		Token: s.token, Rate: s.lab.Rate(), Mute: s.lab.Mute(), Timeout: s.lab.Timeout(),
		Loaded: s.lab.Loaded(), Follows: s.lab.Follows(), Afresh: s.lab.Afresh(),
	}
	for _, n := range s.lab.Nodes() {
		v.Nodes = append(v.Nodes, nodeView{n, scene.Leads[n.Name], buttonsOf(n)})
	}
	for _, g := range scene.Groups {
		if others := slices.DeleteFunc(slices.Clone(s.lab.Engines(g.Group)), func(e string) bool { return e == g.Engine }); len(others) > 0 {
			v.Groups = append(v.Groups, groupView{g, others})
		}
	}
	v.Failovers, v.HasDiagram = failoverViews(s.lab.Failovers())
	v.Key = template.HTML(diagram.Key(keyWidth)) //nolint:gosec // it has no foreign text
	var out strings.Builder
	err := panel.Execute(&out, v)
	return template.HTML(out.String()), err //nolint:gosec // html/template has escaped it
}

var errNobody = errors.New("no node answers")
