package server

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// TestEachWatchNeedsItsRights, although they share a call. A watch ends when its token is removed.
func TestEachWatchNeedsItsRights(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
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

// TestOffersAreBounded by the credit, and by a page while the sender takes none. The watch goes on only after them.
func TestOffersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &watchStream{}
		for credit, want := range map[int64]int{2500: 3, 1 << 20: 8} {
			sw, offers := &streamedWatch{stream: w}, 0
			for sw.credit.Store(credit); offers < 100 && sw.offer(make([]byte, 1000), nil); {
				offers++
			}
			wentOn := make(chan struct{})
			go func() { sw.awaitOffered(); close(wentOn) }()
			synctest.Wait()
			select {
			case <-wentOn:
				t.Error("the watch can pass its offers")
			default:
			}
			if taken := len(w.takeOffers()); offers != want || taken != want {
				t.Errorf("with a credit of %d: %d offers, and %d taken", credit, offers, taken)
			}
			<-wentOn
		}
	})
}
