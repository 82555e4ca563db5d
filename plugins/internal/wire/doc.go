// Package wire implements the plugin protocol. [Client] is the host's side: an
// fsm.Machine over a gRPC connection. [Server] is the plugin's side: a gRPC service for
// an fsm.Machine. The package starts no processes, and both sides can run in one
// process (plugins/plugintest).
//
// Batches use a gRPC stream or a lane. A lane (lane.go) is a separate connection that
// carries the same messages with less overhead. Queries use gRPC calls or a lane of their own
// (queries.go, queries_server.go).
//
// Read client.go and server.go together. codec.go, frame.go, notice.go and output.go encode
// and decode batches and results by hand, directly from and to the types of package fsm, because
// generated code would allocate memory for each command. The encoding is that of
// plugins/fsmpb/fsm.proto, and the tests compare it with generated code. replier.go divides
// results into messages.
package wire

import (
	"cmp"

	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Flow-control windows. They limit how many bytes each side buffers, and have room for
// several batches in flight and a snapshot at the same time.
const (
	streamWindowBytes     = 4 << 20
	connectionWindowBytes = 16 << 20
	headerBytesMax        = 64 << 10
)

// DialOptions returns the options for a connection to a plugin. replyBytesMax is the
// largest message that the plugin may send; 0 means fsmpb.ReplyBytesMax.
func DialOptions(replyBytesMax int) []grpc.DialOption {
	replyBytesMax = cmp.Or(replyBytesMax, fsmpb.ReplyBytesMax)
	return []grpc.DialOption{
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(newCodec()),
			grpc.MaxCallRecvMsgSize(replyBytesMax),
			grpc.MaxCallSendMsgSize(fsmpb.RequestBytesMax),
		),
		grpc.WithInitialWindowSize(streamWindowBytes),
		grpc.WithInitialConnWindowSize(connectionWindowBytes),
		grpc.WithMaxHeaderListSize(headerBytesMax),
		grpc.WithDisableRetry(),
	}
}

// ServerOptions returns the options for a plugin's gRPC server.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxRecvMsgSize(fsmpb.RequestBytesMax),
		grpc.MaxSendMsgSize(fsmpb.ReplyBytesMax),
		grpc.InitialWindowSize(streamWindowBytes),
		grpc.InitialConnWindowSize(connectionWindowBytes),
		grpc.MaxHeaderListSize(headerBytesMax),
	}
}
