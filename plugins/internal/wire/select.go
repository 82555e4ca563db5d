package wire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Select implements fsmpb.MachineServer.
func (s *Server) Select(ctx context.Context, q *fsmpb.SelectRequest) (*fsmpb.SelectReply, error) {
	if s.selects == nil {
		return &fsmpb.SelectReply{Failure: failureOf(fsm.ErrUnsupported)}, nil
	}
	found, err := s.selects(ctx, fsm.Statement{
		Text: q.GetStatement(), RowsMax: int(q.GetRowsMax()), BytesMax: int(q.GetBytesMax()),
		ScratchFile: q.GetScratchFile(), ScratchScript: q.GetScratchScript(),
	})
	if err != nil {
		return &fsmpb.SelectReply{Failure: failureOf(err)}, nil
	}
	r := &fsmpb.SelectReply{More: found.More}
	for _, column := range found.Columns {
		r.Columns = append(r.Columns, strings.ToValidUTF8(column, "\uFFFD"))
	}
	for _, row := range found.Rows {
		r.Rows = append(r.Rows, row)
	}
	return r, nil
}

// A reply must fit into a message together with its framing: up to five bytes for each row, and the columns.
const (
	selectRowsMax  = 100_000
	selectBytesMax = fsmpb.ResultBytesMax - 1<<20
)

// selects returns the machine's Select for the host; nil if it has none.
func (c *Client) selects(has bool) fsm.Select {
	if !has {
		return nil
	}
	return func(ctx context.Context, s fsm.Statement) (fsm.Selection, error) {
		// Protobuf would fail, and that would count as a broken connection.
		if !utf8.ValidString(s.Text) || !utf8.ValidString(s.ScratchFile) || !utf8.ValidString(s.ScratchScript) {
			return fsm.Selection{}, errors.New("the statement is not UTF-8")
		}
		ctx, cancel := c.within(ctx)
		defer cancel()
		r, err := c.rpc.Select(ctx, &fsmpb.SelectRequest{
			Statement: s.Text, RowsMax: uint32(min(max(s.RowsMax, 1), selectRowsMax)), BytesMax: uint32(min(max(s.BytesMax, 1), selectBytesMax)),
			ScratchFile: s.ScratchFile, ScratchScript: s.ScratchScript,
		})
		if err != nil {
			return fsm.Selection{}, c.failed(ctx, "select", err)
		}
		if err := errorOf(r.GetFailure()); err != nil {
			return fsm.Selection{}, err
		}
		return selectionOf(r)
	}
}

// selectionOf checks the rows, because the host passes them on as JSON.
func selectionOf(r *fsmpb.SelectReply) (fsm.Selection, error) {
	found := fsm.Selection{Columns: r.GetColumns(), More: r.GetMore()}
	var values []json.RawMessage
	for i, row := range r.GetRows() {
		if json.Unmarshal(row, &values) != nil || len(values) != len(found.Columns) {
			return fsm.Selection{}, fmt.Errorf("select: row %d from the plugin is no JSON array of %d values", i+1, len(found.Columns))
		}
		found.Rows = append(found.Rows, row)
	}
	return found, nil
}
