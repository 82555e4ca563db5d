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

	"github.com/diarchy/diarchy/framework/service"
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

// ask sends a request to the running nodes, one after the other, until one answers. Nodes
// that are cut off come last, because their data may be old.
func (s *source) ask(ctx context.Context, path string, answer any) error {
	err := errNobody
	for _, state := range []string{dev.StateRunning, dev.StateCut} {
		for _, b := range s.lab.Nodes() {
			if b.State != state {
				continue
			}
			if err = s.get(ctx, b.Addr, path, statusWithin, answer); err == nil || ctx.Err() != nil {
				return err
			}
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
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err // leave out the address, because the page shows it anyway
		}
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		var e struct{ Message string }
		_ = json.NewDecoder(resp.Body).Decode(&e)
		return fmt.Errorf("%s: %s", resp.Status, e.Message)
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

// numbers returns, for each group, the number of the latest command that any node has
// executed.
func (s *source) numbers(ctx context.Context) map[string]uint64 {
	var mu sync.Mutex
	var all sync.WaitGroup
	out := map[string]uint64{}
	for _, b := range s.lab.Nodes() {
		if b.State != dev.StateRunning && b.State != dev.StateCut {
			continue
		}
		all.Go(func() {
			var a struct {
				Replicas map[string]struct{ Number uint64 }
			}
			if s.get(ctx, b.Addr, "/v1/status", numbersWithin, &a) != nil {
				return // other nodes, or the next call, will report these numbers
			}
			mu.Lock()
			defer mu.Unlock()
			for name, r := range a.Replicas {
				out[name] = max(out[name], r.Number)
			}
		})
	}
	all.Wait()
	return out
}
