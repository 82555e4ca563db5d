package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// serveKV forms a cluster of real nodes in a bubble, whose machines are key-value machines.
func serveKV(t *testing.T, driver engine.Driver, nodes int) (*noderig.Cluster, []*inprocess.Member) {
	c := noderig.New(t)
	for i := range nodes {
		c.Serve(framework.NodeConfig{
			Name: fmt.Sprint("n", i+1), Engines: map[string]engine.Driver{"raft": driver},
			Machines: func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
		}, server.Config{Version: "test"})
	}
	c.Form()
	return c, c.Running()
}

// TestWatchWhenTheLeaderStops starts a watch on each node, and then stops the leader. The
// leader's watch continues on another node. All watches must report the same changes.
func TestWatchWhenTheLeaderStops(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, members := serveKV(t, driver, 3)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var nodes []*framework.Node
				var urls []string
				for _, m := range members {
					nodes, urls = append(nodes, m.Node), append(urls, "http://"+m.Info.ClientAddr)
				}
				if _, err := nodes[0].Ensure(ctx, service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 3}); err != nil {
					t.Fatal(err)
				}
				watchWhileTheLeaderStops(ctx, t, c.HTTP, nodes, urls)
			})
		})
	}
}

func watchWhileTheLeaderStops(ctx context.Context, t *testing.T, web *http.Client, nodes []*framework.Node, urls []string) {
	seen := make([][]string, len(nodes))
	var wg, started sync.WaitGroup
	started.Add(len(nodes))
	for i := range nodes {
		wg.Go(func() { seen[i] = watchAnywhere(ctx, t, web, urls, i, sync.OnceFunc(started.Done)) })
	}
	started.Wait()
	writer, at := nodes[0], 0
	put := func(key string, ttl time.Duration) {
		t.Helper()
		for at++; ; time.Sleep(10 * time.Millisecond) { // until the group has a new leader
			_, err := writer.Propose(ctx, "kv", service.Command{Data: kv.Put(key, fmt.Append(nil, at), ttl)})
			if err == nil {
				return
			}
			if ctx.Err() != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 50 {
		put(fmt.Sprint("k", i%7), time.Duration(i%2)*50*time.Millisecond)
	}
	status, err := writer.GroupStatus(ctx, "kv")
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range nodes {
		if n.Self().ID == status.Leader {
			writer = nodes[(i+1)%len(nodes)]
			if err := n.Close(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 50 {
		put(fmt.Sprint("k", i%7), 0)
	}
	put("last", 0)
	wg.Wait()
	if !slices.Equal(seen[0], seen[1]) || !slices.Equal(seen[1], seen[2]) || len(seen[0]) < 101 {
		t.Errorf("the watches differ:\n%q\n%q\n%q", seen[0], seen[1], seen[2])
	}
}

// watchAnywhere watches all keys until the key "last" is written, and returns the changes. When
// a node ends the watch, watchAnywhere continues it on the next node.
func watchAnywhere(ctx context.Context, t *testing.T, web *http.Client, urls []string, node int, started func()) (changes []string) {
	defer started()
	position := ""
	for ; ctx.Err() == nil; node++ {
		req, err := http.NewRequestWithContext(ctx, "GET", urls[node%len(urls)]+"/v1/groups/kv/kv?watch&from="+position, nil)
		if err != nil {
			t.Error(err)
			return nil
		}
		resp, err := web.Do(req)
		if err != nil {
			continue
		}
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			var w watched
			if err := json.Unmarshal(lines.Bytes(), &w); err != nil || w.Error != nil {
				break
			}
			started()
			if position = w.Position; w.Change != "" {
				changes = append(changes, fmt.Sprintf("%s %s %s", w.Change, w.Key, w.Value))
			}
			if w.Key == "last" {
				resp.Body.Close()
				return changes
			}
		}
		resp.Body.Close()
	}
	return changes
}
