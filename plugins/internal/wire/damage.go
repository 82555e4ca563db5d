package wire

import (
	"context"
	"fmt"
	"strings"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// damaged is an ErrDamaged with the machine's own text.
type damaged string

func (e damaged) Error() string { return string(e) }
func (e damaged) Unwrap() error { return fsm.ErrDamaged }

// CheckFile implements fsmpb.MachineServer.
func (s *Server) CheckFile(ctx context.Context, _ *fsmpb.CheckFileRequest) (*fsmpb.CheckFileReply, error) {
	if s.checkFile == nil {
		return &fsmpb.CheckFileReply{Failure: failureOf(fsm.ErrUnsupported)}, nil
	}
	findings, err := s.checkFile(ctx)
	if err != nil {
		return &fsmpb.CheckFileReply{Failure: failureOf(err)}, nil
	}
	return &fsmpb.CheckFileReply{Findings: shortLines(findings)}, nil
}

// checkFile returns the machine's CheckFile for the host; nil if it has none.
func (c *Client) checkFile(has bool) fsm.CheckFile {
	if !has {
		return nil
	}
	return func(ctx context.Context) ([]string, error) {
		ctx, cancel := c.within(ctx)
		defer cancel()
		r, err := c.rpc.CheckFile(ctx, &fsmpb.CheckFileRequest{})
		if err != nil {
			return nil, c.failed(ctx, "check of the file", err)
		}
		if err := errorOf(r.GetFailure()); err != nil {
			return nil, err
		}
		return shortLines(r.GetFindings()), nil
	}
}

// shortLines makes findings fit for a message, a log and a terminal. They may quote a damaged file.
func shortLines(findings []string) (lines []string) {
	for _, finding := range findings[:min(len(findings), fsm.FindingsMax)] {
		lines = append(lines, strings.Map(printable, fmt.Sprintf("%.300s", finding)))
	}
	return lines
}
