package world

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Send makes one call from a host to a node, on a new connection and without a retry. The token may be empty.
func Send[Req, Res any](ctx context.Context, host, token string, to *Computer, req *Req, call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	web := &http.Transport{DialContext: to.w.Dialer(host), DisableKeepAlives: true}
	defer web.CloseIdleConnections() // this also ends a dial that has outlived the call
	ctx, info := connect.NewClientContext(ctx)
	if token != "" {
		info.RequestHeader().Set("Authorization", "Bearer "+token)
	}
	return call(pb.NewDiarchyClient(&http.Client{Transport: web}, "http://"+to.ClientAddr()), ctx, req)
}

// ErrorOf returns what the node has said in an error of Send, or nil.
func ErrorOf(err error) *pb.Error {
	e, ok := errors.AsType[*connect.Error](err)
	if !ok || len(e.Details()) == 0 {
		return nil
	}
	detail, _ := e.Details()[0].Value()
	own, _ := detail.(*pb.Error)
	return own
}
