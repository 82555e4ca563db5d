package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/vsrengine"
)

// withKeys starts a node with a group "kv" that has the keys "a", "b" and many that begin with "a/".
func withKeys(t *testing.T, limits service.Limits, many, keyBytes int) (k client.KV, web *http.Client, url string) {
	c, members := serveKV(t, vsrengine.Driver(), 1)
	if _, err := members[0].Node.Ensure(t.Context(), service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1, Limits: limits}); err != nil {
		t.Fatal(err)
	}
	cl, err := client.New(client.Config{Addresses: []string{members[0].Info.ClientAddr}, Dial: c.Dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	k = cl.Group("kv").KV()
	puts := [][]byte{kv.Put("a", nil, 0), kv.Put("b", nil, 0)}
	for i := range many {
		puts = append(puts, kv.Put(fmt.Sprintf("a/%0*d", keyBytes-2, i), nil, 0))
		if len(puts) >= max(4, many/10) || i == many-1 {
			if _, _, err := k.Txn(t.Context(), kv.Txn{Then: puts}); err != nil {
				t.Fatal(err)
			}
			puts = nil
		}
	}
	return k, c.HTTP, "http://" + members[0].Info.ClientAddr + "/v1/groups/kv/kv"
}

func TestDeletePrefix(t *testing.T) {
	for name, c := range map[string]struct {
		limits         service.Limits
		many, keyBytes int
	}{
		"more keys than a transaction takes": {service.Limits{}, 2100, 8},
		"long keys":                          {service.Limits{}, 40, kv.MaxKeyBytes},
		"a low limit on commands":            {service.Limits{CommandBytes: 1024}, 40, 100},
		"a low limit on results":             {service.Limits{ResultBytes: 1024}, 500, 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, _, _ := withKeys(t, c.limits, c.many, c.keyBytes)
				if _, err := k.DeletePrefix(t.Context(), "", client.DeleteOptions{}); !errors.Is(err, client.ErrInvalid) {
					t.Errorf("an empty prefix: %v", err)
				}
				if n, err := k.DeletePrefix(t.Context(), "a/", client.DeleteOptions{}); n != c.many || err != nil {
					t.Errorf("deleted %d of %d keys: %v", n, c.many, err)
				}
				if n, err := k.DeletePrefix(t.Context(), "", client.DeleteOptions{All: true}); n != 2 || err != nil {
					t.Errorf("deleted %d of the 2 other keys: %v", n, err)
				}
			})
		})
	}
}

func TestDeletePrefixOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, web, url := withKeys(t, service.Limits{}, 20, kv.MaxKeyBytes)
		for _, step := range []string{
			"? 400 0 false", "?prefix= 400 0 false", "/ 400 0 false", "?prefix=a&all 400 0 false",
			"?prefix=a/&limit=1 200 1 true", "?prefix=a/ 200 16 true", "?prefix=a/ 200 3 false", "?prefix=a/ 200 0 false", "?all 200 2 false",
		} {
			query, _, _ := strings.Cut(step, " ")
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodDelete, url+query, nil)
			resp, err := web.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			var a struct {
				Deleted int
				More    bool
			}
			if err := errors.Join(json.NewDecoder(resp.Body).Decode(&a), resp.Body.Close()); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprintln(query, resp.StatusCode, a.Deleted, a.More); got != step+"\n" {
				t.Errorf("got %q, want %q", got, step)
			}
		}
	})
}
