//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

const group = "kv"

type diarchyCluster struct {
	*bench
	nodes  *dev.Cluster
	client *client.Client // nil unless it runs
}

func (b *bench) newDiarchy(dir, engine string) (cluster, error) {
	nodes, err := dev.NewCluster(dev.ClusterConfig{
		Binary: b.diarchy, Dir: dir, Nodes: 3, AnyPorts: true, OwnTimeouts: true, GossipTiming: "lan",
		Blocks: fmt.Sprintf("group %q {\n  engine = %q\n  machine = \"builtin:kv\"\n  replicas = 3\n}\n", group, engine),
	})
	return &diarchyCluster{bench: b, nodes: nodes}, err
}

func (c *diarchyCluster) start(context.Context) (_ access, err error) {
	for _, n := range c.nodes.Nodes {
		if err := n.Start(); err != nil {
			return access{}, err
		}
	}
	if c.client, err = client.New(client.Config{Addresses: c.nodes.ClientAddrs()}); err != nil {
		return access{}, err
	}
	s := store.Diarchy(c.client.Group(group))
	return access{s.Put, s.Get, c.scan, c.watch}, nil
}

func (c *diarchyCluster) kill() {
	if c.client != nil {
		c.client.Close()
		c.client = nil
	}
	for _, n := range c.nodes.Nodes {
		if p := n.Process(); p != nil {
			p.Kill()
		}
	}
}

func (c *diarchyCluster) pids() (all []int) {
	for _, n := range c.nodes.Nodes {
		all = append(all, n.Process().PID())
	}
	return all
}

func (c *diarchyCluster) scan(ctx context.Context) (n int, _ error) {
	for list := (kv.List{Prefix: prefix, Limit: kv.MaxListItems}); ; {
		page, more, err := c.client.Group(group).KV().List(ctx, list, client.ReadOptions{})
		if n += len(page); err != nil || !more {
			return n, err
		}
		list.After = page[len(page)-1].Key
	}
}

func (c *diarchyCluster) watch(ctx context.Context, want int) (n int, _ error) {
	for _, err := range c.client.Group(group).KV().WatchPrefix(ctx, prefix, client.WatchOptions{}) {
		if n++; err != nil || n == want {
			return n, err
		}
	}
	return n, nil
}

func (c *diarchyCluster) deleteAll(ctx context.Context) error {
	_, err := c.client.Group(group).KV().DeletePrefix(ctx, prefix, client.DeleteOptions{})
	return err
}

func (c *diarchyCluster) run(ctx context.Context, args ...string) (string, error) {
	env := []string{"DIARCHY_ADDR=" + strings.Join(c.nodes.ClientAddrs(), ","), "PYTHONPATH=" + filepath.Join(c.root, "sdks/python/src")}
	return command(ctx, c.root, env, args...)
}

func (c *diarchyCluster) backUp(ctx context.Context, file string) error {
	_, err := c.run(ctx, c.diarchy, "group", "snapshot", "save", group, file)
	return err
}

func (c *diarchyCluster) others(ctx context.Context, n int, note noter) error {
	status, err := c.nodes.AwaitGroup(ctx, group, dev.AllRunning(3))
	if err != nil {
		return err
	}
	leader, err := c.nodes.Leader(status)
	if err != nil {
		return err
	}
	h := httpClient{&http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}, "http://" + leader.ClientAddr() + "/v1/groups/" + group + "/kv"}
	defer h.CloseIdleConnections()
	s := steps{note: note}
	s.timeAccess(ctx, "HTTP", access{put: h.put, get: h.get, scan: h.scan}, n)
	s.timeAccess(ctx, "the CLI", access{scan: c.scanByCLI}, n)
	for _, language := range c.languages {
		if language == "go" {
			continue
		}
		for _, step := range [][2]string{{scan, "scan"}, {watch, "watch"}, {put, "put"}, {get, "get"}} {
			s.measure(step[0], language, func() (float64, error) { return c.drive(ctx, language, step[1], n) })
		}
	}
	return s.err
}

func (c *diarchyCluster) scanByCLI(ctx context.Context) (int, error) {
	out, err := c.run(ctx, c.diarchy, "kv", "list", prefix)
	return strings.Count("\n"+out, "\n"+prefix), err
}

// drive runs a program with the arguments OPERATION KEYS. It prints how many seconds the operation has taken, once connected.
func (c *diarchyCluster) drive(ctx context.Context, language, operation string, n int) (float64, error) {
	const drivers = "tools/bench-service/wide/"
	args := []string{"sdks/typescript/node_modules/.bin/tsx", "--tsconfig", "sdks/typescript/tsconfig.json", drivers + "typescript/driver.ts"}
	if language == "python" {
		interpreter, err := python.Interpreter(ctx)
		if err != nil {
			return 0, err
		}
		args = []string{interpreter, "-B", drivers + "python/driver.py"}
	}
	out, err := c.run(ctx, append(args, operation, strconv.Itoa(n))...)
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(out), 64)
}

// An httpClient talks to the leader.
type httpClient struct {
	*http.Client
	base string
}

func (h httpClient) do(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, h.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := h.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return text, err
}

func (h httpClient) put(ctx context.Context, key string, value []byte) error {
	_, err := h.do(ctx, http.MethodPut, "/"+key, value)
	return err
}

func (h httpClient) get(ctx context.Context, key string) error {
	_, err := h.do(ctx, http.MethodGet, "/"+key, nil)
	return err
}

func (h httpClient) scan(ctx context.Context) (n int, _ error) {
	for query := (url.Values{"prefix": {prefix}, "limit": {"10000"}}); ; {
		var page struct {
			Items []struct {
				Key   string
				Value []byte
			}
			More bool
		}
		text, err := h.do(ctx, http.MethodGet, "?"+query.Encode(), nil)
		if err == nil {
			err = json.Unmarshal(text, &page)
		}
		if n += len(page.Items); err != nil || !page.More {
			return n, err
		}
		query.Set("after", page.Items[len(page.Items)-1].Key)
	}
}
