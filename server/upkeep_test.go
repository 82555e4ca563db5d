package server_test

import (
	"crypto/sha256"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/desk"
)

// upkeepOver returns the requests for the upkeep of deskSession, as "ann" over gRPC.
func upkeepOver(t *testing.T, rpc pb.DiarchyClient) (keepAlive, giveUp, closeSession func() error) {
	ctx, call := connect.NewClientContext(t.Context())
	call.RequestHeader().Set("Authorization", "Bearer ann")
	id := []byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}
	keepAlive = func() error {
		_, err := rpc.KeepAlive(ctx, &pb.KeepAliveRequest{Group: "desk", Session: id})
		return err
	}
	giveUp = func() error {
		_, err := rpc.GiveUp(ctx, &pb.GiveUpRequest{Group: "desk", Session: id, Number: 1})
		return err
	}
	closeSession = func() error {
		_, err := rpc.CloseSession(ctx, &pb.CloseSessionRequest{Group: "desk", Session: id})
		return err
	}
	return keepAlive, giveUp, closeSession
}

func TestUpkeepHasRateLimitsOfItsOwn(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		hash, session := sha256.Sum256([]byte("ann")), deskPath+"/sessions/"+deskSession
		rules := []service.AccessRule{{Right: service.MayWrite, Groups: "desk"}}
		if err := n.node.SetAccess(t.Context(), service.Grant{Name: "ann", Token: hash[:], Rules: rules, RateLimit: new(uint32(1))}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		rpc, _ := n.rpc()
		keepAlive, giveUp, closeSession := upkeepOver(t, rpc)
		useUpTheRate := func() {
			time.Sleep(time.Second)
			n.want(n.begin("ann", "PUT", session+"?ttl=1m", nil), 204)
			n.want(n.begin("ann", "POST", deskPath+"/propose", desk.Command("")), 429, "rate_limited")
		}
		for path, status := range map[string]int{session: 204, session + "/calls/1": 410} {
			useUpTheRate()
			for range 10 {
				n.want(n.begin("ann", "POST", session+"/keepalive", nil), 204)
			}
			n.want(n.begin("ann", "DELETE", path, nil), status)
			n.want(n.begin("ann", "DELETE", path, nil), 429, "ends of sessions and calls")
		}
		for i, request := range []func() error{keepAlive, giveUp, closeSession} {
			useUpTheRate()
			if err := request(); err != nil {
				t.Errorf("request %d over gRPC: %v", i, err)
			}
		}
	})
}

func TestNodeDiscoveryHasARateLimitOfItsOwn(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		hash, rules := sha256.Sum256([]byte("ann")), []service.AccessRule{{Right: service.MayWrite, Groups: "desk"}}
		if err := n.node.SetAccess(t.Context(), service.Grant{Name: "ann", Token: hash[:], Rules: rules, RateLimit: new(uint32(1))}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		rpc, _ := n.rpc()
		ctx, call := connect.NewClientContext(t.Context())
		call.RequestHeader().Set("Authorization", "Bearer ann")
		allowed := 0
		for ; allowed < 500; allowed++ {
			if _, err := rpc.ListNodes(ctx, &pb.ListNodesRequest{}); err != nil {
				break
			}
		}
		if allowed < 100 || allowed == 500 {
			t.Errorf("%d lists in a row were allowed", allowed)
		}
		n.want(n.begin("ann", "PUT", deskPath+"/sessions/"+deskSession, nil), 204)
	})
}

func TestUpkeepPassesAFullBudget(t *testing.T) {
	whileTalking(t, func(t *testing.T, n *talking) {
		n.want(n.begin("ann", "PUT", deskPath+"/sessions/"+deskSession+"?ttl=1m", nil), 204)
		rpc, sameConnection := n.rpc()
		n.web = sameConnection
		n.do("")
		noError(t, n.node.ChangeConsumer(t.Context(), "desk", service.ConsumerChange{Op: service.ConsumerCreate, Consumer: "mail"}))
		n.do("emit paid 1")
		// Commands whose bodies do not come take all open requests, and all bytes, that the connection may have.
		for i := range 700 {
			body, sender := io.Pipe()
			defer sender.Close()
			r, _ := http.NewRequestWithContext(t.Context(), "POST", n.base+pb.DiarchyProposeProcedure, body)
			r.Header.Set("Authorization", "Bearer ann")
			r.Header.Set("Content-Type", "application/proto")
			if i < 3 { // the allowance, the connection's share, and one that waits
				r.ContentLength = 64 << 10
			}
			go func() {
				if res, err := sameConnection.Do(r); err == nil {
					res.Body.Close()
				}
			}()
			time.Sleep(3 * time.Millisecond)
		}
		n.want(n.begin("ann", "POST", deskPath+"/propose", desk.Command("")), 429, "too many open requests")
		ctx, call := connect.NewClientContext(t.Context())
		call.RequestHeader().Set("Authorization", "Bearer ann")
		batch, err := rpc.FetchEvents(ctx, &pb.FetchEventsRequest{Group: "desk", Consumer: "mail", WaitMs: 1000})
		noError(t, err)
		n.want(n.begin("ann", "POST", deskPath+"/consumers/mail/ack?through="+batch.Events[0].Id, nil), 204)
		keepAlive, giveUp, closeSession := upkeepOver(t, rpc)
		for i, request := range []func() error{keepAlive, giveUp, closeSession} {
			if err := request(); err != nil {
				t.Errorf("request %d: %v", i, err)
			}
		}
	})
}
