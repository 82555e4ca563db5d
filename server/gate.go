package server

import (
	"context"
	"path"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"google.golang.org/protobuf/proto"
)

// gate is the interceptor that checks whether the sender of a gRPC call has the rights to the
// group and the keys that the call names. It does so before the method runs. The method Stream
// is an exception: it checks each of its commands and queries itself (batch.go).
//
// The gate also notes how each call ends: for the count of refusals, and for the audit log.
type gate struct{ s *Server }

// check returns an error if the sender may not make this call. The argument "message" is the
// call's first message, which may name a group and keys.
func (g gate) check(ctx context.Context, procedure string, message any) error {
	call, n := callInfoFrom(ctx), procedures[procedure]
	who := call.sender
	group := groupOf(message)
	if err := checkGroupName(group); err != nil && procedure != pb.DiarchyCreateGroupProcedure {
		return toConnect(err)
	}
	if m, ok := message.(proto.Message); ok && n.about == keyData {
		tabOf(ctx).decoded(group, proto.Size(m))
	} else if ok {
		tabOf(ctx).request.Keep(proto.Size(m), "")
	}
	limited, err := who.check(n, group)
	if m, ok := message.(*pb.EventsRequest); ok {
		err = who.checkTopic(group, string(m.Topic))
	} else if n == toConsume {
		err = who.checkConsumer(group, consumerNamedIn(message))
	} else if limited {
		m, _ := message.(interface{ GetData() []byte })
		err = g.s.checkLimited(ctx, who, n.permission, group, m.GetData())
	}
	call.allowed = err == nil
	if call.allowed {
		err = g.s.refuseKeyOfCall(ctx, procedure)
	}
	return toConnect(err)
}

// groupOf returns the group that a message names, or "".
func groupOf(message any) string {
	switch m := message.(type) {
	case interface{ GetGroup() string }:
		return m.GetGroup()
	case interface{ GetSpec() *pb.GroupSpec }:
		return m.GetSpec().GetName()
	}
	return ""
}

// consumerNamedIn returns the consumer that a message names, or "".
func consumerNamedIn(message any) string {
	if m, ok := message.(interface{ GetConsumer() string }); ok {
		return m.GetConsumer()
	}
	return ""
}

// WrapUnary implements connect.Interceptor.
func (g gate) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		var res connect.AnyResponse
		err := g.check(ctx, r.Spec().Procedure, r.Any())
		if err == nil {
			limited, cancel := g.s.limitCall(ctx, r.Spec().Procedure)
			defer cancel()
			res, err = next(limited, r)
		}
		call := callInfoFrom(ctx)
		g.ended(call, r.Spec().Procedure, r.Any(), err)
		if err == nil {
			if own := g.s.incarnation(); own != "" {
				res.Header().Set(pb.IncarnationHeader, own)
			}
			if m, ok := res.Any().(*pb.ProposeResponse); ok && m.Error != "" {
				g.s.refusals.noteAnswer(call.sender, call.from, "Propose", m.Error)
			}
		}
		return res, err
	}
}

// ended notes the end of a call. The message is nil if the call was refused before it was read.
func (g gate) ended(call *callInfo, procedure string, message any, err error) {
	call.noted = true
	method := path.Base(rpcRoute(procedure))
	g.s.refusals.note(call.sender, call.from, method, err)
	if procedures[procedure].permission == admin || procedure == pb.DiarchyResumeConsumerProcedure {
		g.s.audit(call.sender, call.allowed, call.from, method, message, err)
	}
}

// WrapStreamingClient implements connect.Interceptor.
func (gate) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// WrapStreamingHandler implements connect.Interceptor.
func (g gate) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if procedures[conn.Spec().Procedure].about == noData {
			err := toConnect(g.s.refuseKeyOfCall(ctx, conn.Spec().Procedure))
			if err == nil {
				err = next(ctx, conn)
			}
			g.ended(callInfoFrom(ctx), conn.Spec().Procedure, nil, err)
			return err
		}
		c := &gatedConn{StreamingHandlerConn: conn, ctx: ctx, gate: g}
		err := next(ctx, c)
		if c.refused != nil {
			err = c.refused
		}
		g.ended(callInfoFrom(ctx), conn.Spec().Procedure, &pb.RestoreSnapshotRequest{Group: c.group}, err)
		return err
	}
}

// gatedConn checks the sender's rights when the first message of a stream arrives.
type gatedConn struct {
	connect.StreamingHandlerConn
	ctx     context.Context
	gate    gate
	checked bool
	group   string
	refused error
}

func (c *gatedConn) Receive(m any) error {
	if c.refused != nil {
		return c.refused
	}
	if err := c.StreamingHandlerConn.Receive(m); err != nil || c.checked {
		return err
	}
	c.checked, c.group = true, groupOf(m)
	c.refused = c.gate.check(c.ctx, c.Spec().Procedure, m)
	return c.refused
}
