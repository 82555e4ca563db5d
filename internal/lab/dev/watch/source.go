package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// source gets the page's data from any node that answers.
type source struct {
	lab    *dev.Lab
	client *http.Client
}

func newSource(lab *dev.Lab) *source {
	return &source{lab, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}}}
}

func (s *source) close() { s.client.CloseIdleConnections() }

const (
	// statusWithin is the timeout of a status request. It is longer than the time that a node
	// waits for other nodes. numbersWithin is short, because the numbers are refreshed often.
	statusWithin  = 4 * time.Second
	numbersWithin = 200 * time.Millisecond
)

// addrs returns the addresses of the running nodes. Nodes that are cut off come last, because
// their data may be old.
func (s *source) addrs() (out []string) {
	nodes := s.lab.Nodes()
	for _, state := range []string{dev.StateRunning, dev.StateCut} {
		for _, b := range nodes {
			if b.State == state {
				out = append(out, b.Addr)
			}
		}
	}
	return out
}

// ask sends a request to the running nodes, one after the other, until one answers.
func (s *source) ask(ctx context.Context, path string, answer any) error {
	err := errNobody
	for _, addr := range s.addrs() {
		if err = s.get(ctx, addr, path, statusWithin, answer); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

func (s *source) get(ctx context.Context, addr, path string, limit time.Duration, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return err
	}
	resp, err := s.client.Do(r)
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err // leave out the address, because the page shows it anyway
		}
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		e := struct{ Code, Message string }{Message: resp.Status}
		_ = json.NewDecoder(resp.Body).Decode(&e)
		return &engine.Error{Code: engine.Code(e.Code), Message: e.Message}
	}
	return json.NewDecoder(resp.Body).Decode(answer)
}

// Groups implements page.Source.
func (s *source) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	var a struct{ Groups []service.GroupInfo }
	err := s.ask(ctx, "/v1/groups", &a)
	return a.Groups, err
}

// GroupStatus implements page.Source.
func (s *source) GroupStatus(ctx context.Context, group string) (st service.GroupStatus, err error) {
	err = s.ask(ctx, "/v1/groups/"+url.PathEscape(group), &st)
	return st, err
}

// Nodes implements page.Source.
func (s *source) Nodes(ctx context.Context) ([]service.NodeInfo, error) {
	var a struct{ Nodes []service.NodeInfo }
	err := s.ask(ctx, "/v1/nodes", &a)
	for i := range a.Nodes {
		a.Nodes[i].Self = false // this page belongs to no node
	}
	return a.Nodes, err
}

// ClusterHealth implements page.Source.
func (s *source) ClusterHealth(ctx context.Context) (h service.ClusterHealth, err error) {
	err = s.ask(ctx, "/v1/health", &h)
	return h, err
}

// State implements page.Source.
func (s *source) State(ctx context.Context, group string, q service.StateQuery) (st service.State, err error) {
	err = s.ask(ctx, fmt.Sprintf("/v1/groups/%s/state?path=%s&from=%d&limit=%d", url.PathEscape(group), url.QueryEscape(q.Path), q.From, q.Limit), &st)
	return st, err
}

// Activity implements page.Source, for the queries of the page.
func (s *source) Activity(ctx context.Context, group string, q service.ActivityQuery) (a service.Activity, err error) {
	err = s.ask(ctx, fmt.Sprintf("/v1/groups/%s/activity?output=%t", url.PathEscape(group), q.Output), &a)
	return a, err
}

// numbers returns, for each of the groups, the number of the latest command that any node has
// executed.
func (s *source) numbers(ctx context.Context, groups []string) map[string]uint64 {
	var mu sync.Mutex
	var all sync.WaitGroup
	out := map[string]uint64{}
	for _, addr := range s.addrs() {
		for _, name := range groups {
			all.Go(func() {
				var r struct{ Number uint64 }
				if s.get(ctx, addr, "/v1/groups/"+url.PathEscape(name)+"?local", numbersWithin, &r) != nil {
					return // other nodes, or the next call, will report this number
				}
				mu.Lock()
				defer mu.Unlock()
				out[name] = max(out[name], r.Number)
			})
		}
	}
	all.Wait()
	return out
}

// requireKV keeps the bytes of the key-value machine from another machine, which would misinterpret them.
func (s *source) requireKV(ctx context.Context, group string) error {
	var r service.ReplicaStatus
	err := s.ask(ctx, "/v1/groups/"+url.PathEscape(group)+"?local", &r)
	if err == nil && r.Machine.Name != kv.Name {
		return engine.ErrInvalid.Because("group %q does not run the key-value machine, or has not started it yet", group)
	}
	return err
}
