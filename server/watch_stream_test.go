package server

import (
	"errors"
	"net"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/server/servertest"
)

// TestEachWatchNeedsItsRights, although they share a call. A watch ends when its token is removed.
func TestEachWatchNeedsItsRights(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(1).Node(0)}
	rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{{Right: service.MayRead, Groups: servertest.GroupName, Keys: "a/"}}})
	s := newServer(t, Config{Service: rules, AdminToken: "admin"})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(l) }()
	c, err := client.New(client.Config{Addresses: []string{l.Addr().String()}, Token: "ann"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for change, err := range c.Group(servertest.GroupName).KV().WatchPrefix(t.Context(), "a/", client.WatchOptions{}) {
		if errors.Is(err, &client.Error{Code: pb.CodeUnauthenticated}) {
			break
		} else if err != nil || change.Kind != kv.Progress {
			t.Fatal(change, err)
		}
		for group, prefix := range map[string]string{servertest.GroupName: "a", "other": "a/"} {
			for _, err := range c.Group(group).KV().WatchPrefix(t.Context(), prefix, client.WatchOptions{}) {
				if !errors.Is(err, client.ErrDenied) {
					t.Fatalf("%q of %s: %v", prefix, group, err)
				}
			}
		}
		rules.set()
	}
}
