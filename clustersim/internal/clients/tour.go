package clients

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

// tour reads linearizably at one node after another: what one has shown, the next must show too. The Go
// client would find the leader, and so seldom ask a follower, or a leader that was deposed.
func (u *user) tour() {
	web := &http.Client{Transport: &http.Transport{DialContext: u.w.Dialer(u.host), DisableKeepAlives: true}}
	for world.Sleep(u.busy, 500*time.Millisecond) && u.pause() {
		for _, i := range u.r.Perm(len(u.w.Computers)) {
			if at := u.w.Computers[i]; at.Process() != nil {
				u.readAt(web, at)
			}
		}
	}
}

// readAt makes one call, without a retry. Only an answer is judged.
func (u *user) readAt(web *http.Client, at *world.Computer) {
	ctx, cancel := context.WithTimeout(u.busy, plan.Spread(u.r, 100*time.Millisecond, 3*time.Second))
	defer cancel()
	ctx, info := connect.NewClientContext(ctx)
	if token := u.w.AdminToken(); token != "" {
		info.RequestHeader().Set("Authorization", "Bearer "+token)
	}
	c := u.judge.begin(ctx, u, "get "+counterKey+" at "+at.Name)
	defer u.judge.left(c)
	res, err := pb.NewDiarchyClient(web, "http://"+at.ClientAddr()).Query(ctx, &pb.QueryRequest{Group: u.group.Name(), Data: kv.GetQuery(counterKey)})
	if err != nil {
		return
	}
	item, _, err := kv.DecodeItem(res.Value)
	if err != nil {
		u.judge.fail(c, checkRead, "got no item: %v", err)
		return
	}
	token := client.Token{History: [16]byte(res.Token.History), Number: res.Token.Number}
	u.judge.read(c, counterKey, client.ReadOptions{Consistency: client.Linearizable}, item, client.Answer{Token: token, Time: time.Unix(0, res.Time)})
}
