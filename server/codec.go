package server

import (
	"bytes"
	"compress/gzip"

	"io"
	"math"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// This file keeps a short message from becoming a long one in memory, by decoding or by decompression.

// plainMessageBytesMax limits a gRPC message that carries none of the users' data.
const plainMessageBytesMax = 256 << 10

// messageBytesOf returns the limit for one message of a gRPC method.
func (s *Server) messageBytesOf(procedure string) int {
	switch procedure {
	case pb.DiarchyProposeProcedure, pb.DiarchyQueryProcedure, pb.DiarchyStreamProcedure, pb.DiarchyRestoreSnapshotProcedure:
		return s.messageBytesMax()
	case healthCheck:
		return healthCheckBytesMax
	}
	return plainMessageBytesMax
}

// decoding returns the options with which the connect library reads messages.
func (s *Server) decoding() connect.HandlerOption {
	return connect.WithHandlerOptions(
		connect.WithCodec(codec{"proto"}), connect.WithCodec(codec{"json"}), connect.WithCodec(codec{"json; charset=utf-8"}),
		connect.WithCompressMinBytes(math.MaxInt), // responses are not compressed: users who want small values compress them themselves
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			most := s.messageBytesOf(spec.Procedure)
			return []connect.HandlerOption{connect.WithReadMaxBytes(most), connect.WithCompression("gzip",
				func() connect.Decompressor { return &inflater{most: most} },
				func() connect.Compressor { return gzip.NewWriter(nil) })}
		}))
}

// codec is like those of the connect library, but counts the calls of a stream's message first.
type codec struct{ name string }

func (c codec) Name() string { return c.name }

func (c codec) Marshal(m any) ([]byte, error) { return c.MarshalAppend(nil, m) }

func (c codec) MarshalAppend(to []byte, m any) ([]byte, error) {
	if c.name == "proto" {
		return proto.MarshalOptions{}.MarshalAppend(to, m.(proto.Message))
	}
	return protojson.MarshalOptions{}.MarshalAppend(to, m.(proto.Message))
}

func (c codec) Unmarshal(b []byte, m any) error {
	_, stream := m.(*pb.StreamRequest)
	switch {
	case c.name == "proto" && stream:
		if err := checkCalls(b); err != nil {
			return err
		}
		fallthrough
	case c.name == "proto":
		return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m.(proto.Message))
	case stream && bytes.Count(b, []byte("{")) > 2*messageCallsMax: // a read may have a token, which is an object too
		return errTooManyCalls
	}
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, m.(proto.Message))
}

var errTooManyCalls = engine.ErrTooLarge.Because("a message has more than %d runs, proposals and reads: send several messages", messageCallsMax)

// The numbers of the fields StreamRequest.runs, Run.proposals and Run.reads.
const runsField, proposalsField, readsField = 1, 5, 6

// checkCalls returns an error if an encoded StreamRequest has too many parts. It leaves a malformed one
// to the decoder, which stops at the same place.
func checkCalls(b []byte) error {
	if len(b) <= 2*messageCallsMax {
		return nil
	}
	n := 0
	eachField(b, func(field protowire.Number, run []byte) {
		if field != runsField {
			return
		}
		n++
		eachField(run, func(field protowire.Number, _ []byte) {
			if field == proposalsField || field == readsField {
				n++
			}
		})
	})
	if n > messageCallsMax {
		return errTooManyCalls
	}
	return nil
}

// eachField calls f for the fields of a message that have a length.
func eachField(b []byte, f func(protowire.Number, []byte)) {
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			return
		}
		if kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeBytes(b[tag:])
			f(field, value)
		}
		b = b[n:]
	}
}

// inflater stops at the limit. The connect library would go on to the end, only to report the length.
type inflater struct {
	gzip.Reader
	most, read int
}

func (z *inflater) Read(p []byte) (int, error) {
	n, err := z.Reader.Read(p)
	if z.read += n; z.read > z.most {
		return 0, toConnect(engine.ErrTooLarge.Because("the message has more than %d bytes once it is decompressed", z.most))
	}
	return n, err
}

func (z *inflater) Reset(r io.Reader) error {
	z.read = 0
	return z.Reader.Reset(r)
}
