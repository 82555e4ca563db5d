package server

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"strconv"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// chunkBytes is how much of a backup one message carries.
const chunkBytes = 256 << 10

// getSnapshot sends a backup. The backup's index and history are known only at the end, so
// they are sent as trailers. A download without those trailers is incomplete.
func (s *Server) getSnapshot(w http.ResponseWriter, r *request) error {
	take := s.svc.Backup
	switch level, err := service.ParseConsistency(r.query.Get("consistency")); {
	case err != nil:
		return err
	case level == service.Stale:
		take = s.svc.BackupHere
	}
	h := w.Header()
	h.Set("Trailer", headerIndex+", "+headerHistory)
	out := &backupWriter{w: w, name: r.group}
	rep, err := take(r.Context(), r.group, out)
	if err != nil {
		h.Del("Trailer")
		return err
	}
	if !out.begun {
		out.begin()
	}
	setToken(h, service.Token{History: rep.History, Number: rep.Number})
	return nil
}

// backupWriter sends status 200 together with the first byte. So an error before the first
// byte can still set another status.
type backupWriter struct {
	w     http.ResponseWriter
	name  string
	begun bool
}

func (l *backupWriter) begin() {
	h := l.w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Disposition", "attachment; filename="+strconv.Quote(fileName(l.name)+".diarchy"))
	l.w.WriteHeader(http.StatusOK)
	l.begun = true
}

// fileName returns a group's name as a file name. It replaces characters that some file
// systems do not allow.
func fileName(group string) string {
	b := []byte(group)
	for i, c := range b {
		plain := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_'
		if !plain {
			b[i] = '_'
		}
	}
	return string(b)
}

func (l *backupWriter) Write(p []byte) (int, error) {
	if !l.begun {
		l.begin()
	}
	return l.w.Write(p)
}

func (s *Server) putSnapshot(w http.ResponseWriter, r *request) error {
	anyVersion, badVersion := r.flag("any_version")
	acceptLoss, badLoss := r.flag("accept_loss")
	access, badAccess := r.flag("access")
	inheritAccess, badInherit := r.flag("inherit_access")
	o := service.RestoreOptions{AnyVersion: anyVersion, FromGroup: r.query.Get("from_group"), AcceptLoss: acceptLoss, InheritAccess: inheritAccess}
	if r.query.Has("access") {
		o.Access = &access
	}
	if err := cmp.Or(badVersion, badLoss, badAccess, badInherit, s.callers.checkRestore(o)); err != nil {
		return err
	}
	rep, err := s.svc.Restore(r.Context(), r.group, r.Body, o)
	if err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, rep)
	return nil
}

// chunkWriter sends a backup in messages of chunkBytes each.
type chunkWriter struct {
	out  *connect.ServerStream[pb.SaveSnapshotResponse]
	held []byte
}

func (c *chunkWriter) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		take := min(len(p), chunkBytes-len(c.held))
		c.held = append(c.held, p[:take]...)
		p = p[take:]
		if len(c.held) == chunkBytes {
			if err := c.flush(); err != nil {
				return 0, err
			}
		}
	}
	return n, nil
}

func (c *chunkWriter) flush() error {
	if len(c.held) == 0 {
		return nil
	}
	err := c.out.Send(&pb.SaveSnapshotResponse{Chunk: c.held})
	c.held = c.held[:0]
	return err
}

// chunkReader reads a backup from a stream of messages. It returns io.EOF only after
// the message that marks the backup as complete.
type chunkReader struct {
	in    *connect.ClientStream[pb.RestoreSnapshotRequest]
	held  []byte
	whole bool
}

func (c *chunkReader) Read(p []byte) (int, error) {
	for len(c.held) == 0 {
		if c.whole {
			return 0, io.EOF
		}
		if !c.in.Receive() {
			if err := c.in.Err(); err != nil {
				return 0, err
			}
			return 0, engine.ErrInvalid.Because("the backup is incomplete; nothing was restored")
		}
		c.held, c.whole = c.in.Msg().Chunk, c.in.Msg().Complete
	}
	n := copy(p, c.held)
	c.held = c.held[n:]
	return n, nil
}

// restoreHead reads the first message, which names the group.
func (c *chunkReader) restoreHead() (group string, o service.RestoreOptions, err error) {
	if !c.in.Receive() {
		if err := c.in.Err(); err != nil {
			return "", o, err
		}
		return "", o, errors.New("no message")
	}
	m := c.in.Msg()
	c.held, c.whole = m.Chunk, m.Complete
	return m.Group, service.RestoreOptions{
		OnlyEmpty: m.OnlyEmpty, AnyVersion: m.AnyVersion, FromGroup: m.FromGroup, AcceptLoss: m.AcceptLoss, Access: m.Access, InheritAccess: m.InheritAccess,
	}, nil
}
