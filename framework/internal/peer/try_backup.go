package peer

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// SendTrial has the node load an archive on a spare machine. The results are those of replica.Group.TryBackup.
func (p *Peer) SendTrial(ctx context.Context, group engine.UUID, archive io.Reader, size int64) (failure string, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.Bulk.TryBackup(ctx)
	if err != nil {
		return "", p.CallError(err, false, false)
	}
	if stream.Send(&peerpb.TrialChunk{Group: group[:], Size: size}) == nil { // otherwise the reply says why
		send := ChunkWriter(func(c *peerpb.Chunk) error { return stream.Send(&peerpb.TrialChunk{Data: c.Data}) })
		if _, err := io.CopyBuffer(OnlyWriter{send}, onlyReader{archive}, make([]byte, ChunkBytes)); err != nil && !IsEnd(err) {
			return "", err
		}
	}
	reply, err := stream.CloseAndRecv()
	return reply.GetFailure(), p.CallError(err, false, false)
}
