package server

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"runtime/pprof"
	"slices"
	"strconv"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// debugSecondsMax limits how long the processor is profiled.
const debugSecondsMax = 60

// getDebug returns a tar archive that describes this node, for 'diarchy debug'. It has no
// secrets and none of the users' data.
func (s *Server) getDebug(w http.ResponseWriter, r *request) error {
	if want := r.query.Get("node_id"); want != "" && want != string(s.svc.Self().ID) {
		return &engine.Error{Code: pb.CodeNotFound, Message: "the request has reached another node, " + s.svc.Self().Name}
	}
	seconds := 5
	if text := r.query.Get("seconds"); text != "" {
		var err error
		if seconds, err = strconv.Atoi(text); err != nil || seconds < 0 || seconds > debugSecondsMax {
			return engine.ErrInvalid.Because("seconds=%.20q: expected 0 to %d", text, debugSecondsMax)
		}
	}
	files := map[string][]byte{}
	if s.cfg.Debug != nil {
		maps.Copy(files, s.cfg.Debug())
	}
	var problems []string
	add := func(name string, b []byte, err error) {
		if err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", name, err))
			return
		}
		files[name] = b
	}
	if s.cfg.Gatherer != nil {
		page := &memoryResponse{header: http.Header{}}
		promhttp.HandlerFor(s.cfg.Gatherer, promhttp.HandlerOpts{DisableCompression: true}).ServeHTTP(page, &http.Request{Method: http.MethodGet, URL: &url.URL{}, Header: http.Header{}})
		add("metrics.txt", page.Bytes(), nil)
	}
	status, err := json.MarshalIndent(s.statusWithoutData(r.Context()), "", "  ")
	add("status.json", status, err)
	cpu, err := cpuProfile(r, time.Duration(seconds)*time.Second)
	add("cpu.pprof", cpu, err)
	for name, p := range map[string]struct {
		profile string
		debug   int
	}{"heap.pprof": {"heap", 0}, "goroutines.txt": {"goroutine", 1}} { // with debug level 2, goroutines.txt would show the arguments of calls, which may be users' data
		var b bytes.Buffer
		err := pprof.Lookup(p.profile).WriteTo(&b, p.debug)
		add(name, b.Bytes(), err)
	}
	if len(problems) > 0 {
		slices.Sort(problems)
		files["errors.txt"] = []byte(fmt.Sprintln(problems))
	}
	w.Header().Set("Content-Type", "application/x-tar")
	out, now := tar.NewWriter(w), time.Now().Truncate(time.Second) // whole seconds, because tar may round fractions up
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := out.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(files[name])), ModTime: now}); err != nil {
			return err
		}
		if _, err := out.Write(files[name]); err != nil {
			return err
		}
	}
	return out.Close()
}

// cpuProfile profiles the processor for the given time, or until the request ends.
func cpuProfile(r *request, d time.Duration) ([]byte, error) {
	var b bytes.Buffer
	if err := pprof.StartCPUProfile(&b); err != nil {
		return nil, err // another profile is being taken
	}
	notify.Sleep(r.Context(), d)
	pprof.StopCPUProfile()
	return b.Bytes(), nil
}

// statusWithoutData is the node's status without the texts of state machines, which may quote
// users' data.
func (s *Server) statusWithoutData(ctx context.Context) nodeStatus {
	st := s.status(ctx)
	for name, r := range st.Replicas {
		st.Replicas[name] = withoutTexts(r)
	}
	if len(st.Missing) > 0 { // these reasons quote the same texts of state machines
		st.Missing = []string{fmt.Sprintf("%d reasons: see /readyz", len(st.Missing))}
	}
	return st
}

// memoryResponse is an http.ResponseWriter that keeps the answer.
type memoryResponse struct {
	bytes.Buffer
	header http.Header
}

func (m *memoryResponse) Header() http.Header { return m.header }
func (m *memoryResponse) WriteHeader(int)     {}
