package wire

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// examplesMax is the largest number of examples in one call.
const examplesMax = 1 << 20

// Examples implements fsmpb.MachineServer.
func (s *Server) Examples(q *fsmpb.ExamplesRequest, stream grpc.ServerStreamingServer[fsmpb.ExamplesReply]) error {
	s.state.Lock()
	draw := s.commands
	if q.GetQueries() {
		draw = s.queries
	}
	if q.GetNext() {
		draw = s.next
		defer s.state.Unlock() // it reads the state
	} else {
		s.state.Unlock()
	}
	if draw == nil || q.GetCount() > examplesMax {
		return stream.Send(&fsmpb.ExamplesReply{Failure: failureOf(fsm.ErrUnsupported)})
	}
	all, err := draw(stream.Context(), q.GetSeed(), int(q.GetCount()))
	if err != nil {
		return stream.Send(&fsmpb.ExamplesReply{Failure: failureOf(err)})
	}
	first, bytes := 0, 0
	for i, e := range all {
		if i > first && bytes+len(e) > fsmpb.ChunkBytes {
			if err := stream.Send(&fsmpb.ExamplesReply{Examples: all[first:i]}); err != nil {
				return err
			}
			first, bytes = i, 0
		}
		bytes += sizeItem(len(e))
	}
	return stream.Send(&fsmpb.ExamplesReply{Examples: all[first:]})
}

// examples returns the machine's Examples for the host; nil if it has none.
func (c *Client) examples(has bool, kind *fsmpb.ExamplesRequest) fsm.Examples {
	if !has {
		return nil
	}
	return func(ctx context.Context, seed uint64, n int) ([][]byte, error) {
		if n > examplesMax {
			return nil, fmt.Errorf("examples: %d requested, the limit is %d", n, examplesMax)
		}
		ctx, cancel := c.within(ctx)
		defer cancel()
		stream, err := c.rpc.Examples(ctx, &fsmpb.ExamplesRequest{Queries: kind.GetQueries(), Next: kind.GetNext(), Seed: seed, Count: uint32(n)})
		if err != nil {
			return nil, c.failed(ctx, "examples", err)
		}
		return c.receiveExamples(ctx, stream, n)
	}
}

func (c *Client) receiveExamples(ctx context.Context, stream grpc.ServerStreamingClient[fsmpb.ExamplesReply], n int) ([][]byte, error) {
	var all [][]byte
	for {
		m, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && len(all) != n:
			return nil, fmt.Errorf("examples: the machine returned %d, expected %d", len(all), n)
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, c.failed(ctx, "examples", err)
		case m.GetFailure() != nil:
			return nil, fmt.Errorf("examples: %w", errorOf(m.GetFailure()))
		}
		all = append(all, m.GetExamples()...)
		if len(all) > n || len(m.GetExamples()) == 0 && n > 0 {
			return nil, fmt.Errorf("examples: the machine returned %d, expected %d", len(all), n)
		}
	}
}
