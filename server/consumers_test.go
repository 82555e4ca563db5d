package server_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/server"
)

// withConsumer has the consumer "mail" of all events, and a token of that name that may only run it.
func withConsumer(t *testing.T, test func(t *testing.T, c *tenants, mail *client.Group)) {
	synctest.Test(t, func(t *testing.T) {
		c := newTenantsOf(t, desk.New)
		c.must(c.admin.Group("kv").CreateConsumer(c.ctx, client.ConsumerSpec{Name: "mail"}))
		c.must(c.admin.AddAccess(c.ctx, &pb.Access{Name: "mail", Rules: []*pb.AccessRule{{Right: "consume", Groups: "kv", Keys: "mail"}}}, "mail"))
		synctest.Wait()
		test(t, c, c.client(client.Config{Token: "mail"}).Group("kv"))
	})
}

func (c *tenants) emit(texts ...string) {
	c.t.Helper()
	for _, text := range texts {
		_, err := c.admin.Group("kv").Propose(c.ctx, desk.Command("emit paid "+text))
		c.must(err)
	}
}

// consume returns a function that expects the loop's next batch, or the code of its error.
func (c *tenants) consume(g *client.Group, o client.ConsumeOptions) (expect func(string) *client.Batch, stop func()) {
	next, stop := iter.Pull2(g.Consume(c.ctx, "mail", o))
	c.t.Cleanup(stop)
	return func(want string) *client.Batch {
		c.t.Helper()
		batch, err, _ := next()
		got := client.CodeOf(err)
		if err == nil {
			for _, e := range batch.Events {
				var text string
				c.must(e.Decode(&text))
				got += text
			}
		}
		if got != want {
			c.t.Fatalf("got %q, want %q: %v", got, want, err)
		}
		return batch
	}, stop
}

func TestConsumerGetsAgainWhatItHasNotAcknowledged(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, mail *client.Group) {
		c.emit("a", "b", "c", "d")
		expect, _ := c.consume(mail, client.ConsumeOptions{MaxEvents: 2})
		late, again := expect("ab"), expect("a")
		if err := late.Ack(c.ctx); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("a late acknowledgement: %v", err)
		}
		c.must(again.Ack(c.ctx))
		c.must(expect("b").Ack(c.ctx))
		grown := expect("cd")
		c.must(grown.AckThrough(c.ctx, grown.Events[0].ID))
		c.must(c.admin.Group("kv").SkipEvents(c.ctx, "mail", expect("d").Last))
		time.AfterFunc(time.Minute, func() { c.emit("e") })
		expect("e")
		c.must(c.admin.Group("kv").DeleteConsumer(c.ctx, "mail"))
		expect(pb.CodeNoSuchConsumer)
	})
}

func TestEveryNodeCountsSkippedEvents(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, _ *client.Group) {
		for _, addr := range c.addrs[:2] {
			c.emit("a", "b", "c")
			rpc := door{tenants: c, addr: addr, token: "admin"}.rpc()
			list, err := rpc.ListConsumers(c.ctx, &pb.ListConsumersRequest{Group: "kv"})
			c.must(err)
			for i, through := range []string{list.Consumers[0].Position, list.Consumers[0].Oldest, list.Consumers[0].Newest} {
				res, err := rpc.SkipEvents(c.ctx, &pb.SkipEventsRequest{Group: "kv", Consumer: "mail", Through: through})
				if err != nil || res.Dropped == nil || *res.Dropped != int64(i) {
					t.Errorf("%s has dropped %v, want %d: %v", addr, res, i, err)
				}
			}
		}
	})
}

func TestConsumerFollowsItsStore(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, mail *client.Group) {
		c.emit("a", "b", "c")
		stored := ""
		expect, _ := c.consume(mail, client.ConsumeOptions{MaxEvents: 1, Position: func(context.Context) (string, error) { return stored, nil }})
		stored = expect("a").Last
		b := expect("b")
		if list, err := c.admin.Group("kv").Consumers(c.ctx); err != nil || list[0].Position != stored || b.Previous != stored {
			t.Errorf("after %s was stored: %v, and the batch follows %s: %v", stored, list, b.Previous, err)
		}
		c.must(b.Ack(c.ctx)) // but the store loses it
		expect("c")
		expect(pb.CodeCompacted)
	})
}

func TestConsumerHasOneActiveProcess(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, mail *client.Group) {
		c.emit("a")
		other := door{tenants: c, addr: c.addrs[1], token: "mail"}.rpc()
		fetch := func(process string) uint64 {
			res, err := other.FetchEvents(c.ctx, &pb.FetchEventsRequest{Group: "kv", Consumer: "mail", Process: process})
			c.must(err)
			return res.Turn
		}
		expect, stop := c.consume(mail, client.ConsumeOptions{})
		batch := expect("a")
		time.Sleep(time.Minute)
		if fetch("other") != 0 {
			t.Fatal("the lease was not renewed while the sink worked")
		}
		list, err := c.admin.Group("kv").Consumers(c.ctx)
		c.must(err)
		_, err = other.ReleaseConsumer(c.ctx, &pb.ReleaseConsumerRequest{Group: "kv", Consumer: "mail", Turn: fetch(list[0].Process)})
		c.must(err)
		fetch("other") // takes over, and dies
		if err := batch.Ack(c.ctx); err != nil || batch.Context().Err() == nil {
			t.Errorf("the replaced process got %v, and its context has %v", err, batch.Context().Err())
		}
		expect("a")
		stop()
		if fetch("other") == 0 {
			t.Error("leaving the loop has not released the turn")
		}
	})
}

func TestConsumerEndsWithItsContext(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, mail *client.Group) {
		ctx, cancel := context.WithTimeout(c.ctx, 12*time.Second)
		defer cancel()
		var last error
		for _, err := range mail.Consume(ctx, "mail", client.ConsumeOptions{}) {
			last = err
		}
		if !errors.Is(last, context.DeadlineExceeded) {
			t.Errorf("the loop has ended with %v", last)
		}
	})
}

func TestConsumerTokenMayDoNothingElse(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, mail *client.Group) {
		_, proposed := mail.Propose(c.ctx, desk.Command("who"))
		_, queried := mail.Query(c.ctx, nil, client.ReadOptions{})
		_, listed := mail.Consumers(c.ctx)
		for i, err := range []error{
			proposed, queried, listed, mail.CreateConsumer(c.ctx, client.ConsumerSpec{Name: "mail"}),
			mail.DeleteConsumer(c.ctx, "mail"), mail.SkipEvents(c.ctx, "mail", ""), mail.ResumeConsumer(c.ctx, "other", ""),
		} {
			if !errors.Is(err, client.ErrDenied) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		d, header := door{tenants: c, addr: c.addrs[1], token: "mail"}, http.Header{"Content-Type": {"application/json"}}
		for _, action := range []string{"fetch", "release?turn=1", "resume"} {
			if got := fmt.Sprint(d.plain("POST", "consumers/mail/"+action, "", header), " ", d.plain("POST", "consumers/other/"+action, "", header)); got != "done denied" {
				t.Errorf("%s for its own consumer and for another: %s", action, got)
			}
		}
		time.AfterFunc(time.Second, func() { c.must(c.admin.RemoveAccess(c.ctx, "mail")) })
		expect, _ := c.consume(mail, client.ConsumeOptions{})
		expect(pb.CodeUnauthenticated)
		time.Sleep(time.Second) // until the removal has returned
	})
}

func TestWaitingFetchIsSentElsewhereByAStoppingNode(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, _ *client.Group) {
		l, err := c.Listen("n2")
		c.must(err)
		s, err := server.New(server.Config{Service: c.Running()[1].Node, AdminToken: "admin"})
		c.must(err)
		go func() { _ = s.Serve(l) }()
		d, code := door{tenants: c, addr: l.Addr().String(), token: "admin"}, make(chan string, 1)
		go func() {
			code <- d.plain("POST", "consumers/mail/fetch?wait=30s&lease=1h", "", http.Header{"Content-Type": {"application/json"}})
		}()
		time.Sleep(time.Second)
		c.must(s.Close(c.ctx))
		if got := <-code; got != pb.CodeStopped {
			t.Errorf("the fetch has ended with %q", got)
		}
	})
}

func TestConsumerWithAMisplacedTopicIsRefused(t *testing.T) {
	withConsumer(t, func(t *testing.T, c *tenants, _ *client.Group) {
		c.must(c.admin.AddAccess(c.ctx, &pb.Access{Name: "boss", Rules: []*pb.AccessRule{{Right: "admin", Groups: "kv"}}}, "boss"))
		time.Sleep(time.Second) // until all nodes know the token
		d, header := door{tenants: c, addr: c.addrs[1], token: "boss"}, http.Header{"Content-Type": {"application/json"}}
		for _, try := range [][3]string{{"?topic=paid/*", "", "invalid"}, {"", `{"topic":"paid"}`, "invalid"}, {"?prefix=paid/", "{}", "done"}} {
			if got := fmt.Sprint(d.plain("PUT", "consumers/new"+try[0], try[1], header)); got != try[2] {
				t.Errorf("%v: %s", try, got)
			}
		}
	})
}
