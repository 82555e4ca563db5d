package server

import (
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// reasonConnections is the one reason for a refusal that is not an error's code.
const reasonConnections = "connections"

// isRefusal reports whether an error says that a request was turned away for a right or a limit. The
// table of errors decides, so a new error of that kind is counted as soon as it has its row.
func isRefusal(row *pb.Row) bool {
	switch row.HTTP {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestEntityTooLarge, http.StatusTooManyRequests, http.StatusInsufficientStorage:
		return true
	}
	return row.GRPC == connect.CodeResourceExhausted
}

// reasonOf returns the reason of a refusal, or "" for nil and for all other errors.
func reasonOf(err error) string {
	if err == nil {
		return ""
	}
	var own *engine.Error
	var library *connect.Error
	switch {
	case errors.Is(err, errEvicted), errors.As(err, &own) && own == errNoPlace:
		return reasonConnections
	case own != nil:
		if row := pb.RowOf(string(own.Code)); isRefusal(row) {
			return row.Code
		}
	case errors.As(err, &library) && library.Code() == connect.CodeResourceExhausted, status.Code(err) == codes.ResourceExhausted:
		return pb.CodeTooLarge
	}
	return ""
}

// refusals counts and logs the refusals that clients get from this node. Each way out of the server
// passes its errors to the method "note": routes, calls, the answers on a stream, and the listener.
type refusals struct {
	log     *slog.Logger
	counter map[string]prometheus.Counter // by reason
	lines   paces[[2]string]              // by reason and caller, so that no caller hides another
}

func newRefusals(log *slog.Logger, metric *prometheus.CounterVec) *refusals {
	r := &refusals{log: log, counter: map[string]prometheus.Counter{reasonConnections: metric.WithLabelValues(reasonConnections)}}
	r.lines.first = pace{every: time.Minute, burst: 1}
	for i := range pb.Table {
		if row := &pb.Table[i]; isRefusal(row) {
			r.counter[row.Code] = metric.WithLabelValues(row.Code)
		}
	}
	return r
}

// note does nothing unless err is a refusal. "from" is the client's address if that is known, and
// "what" is a route or a method.
func (r *refusals) note(who sender, from, what string, err error) {
	reason := reasonOf(err)
	if reason == "" {
		return
	}
	r.counter[reason].Inc()
	missed, ok := r.lines.allow([2]string{reason, who.who()}, time.Now())
	if !ok {
		return
	}
	line := []any{"reason", reason, "who", who.who(), "what", what}
	if from != "" {
		line = append(line, "from", from)
	}
	if missed > 0 {
		line = append(line, "omitted", missed)
	}
	if reason != pb.CodeDenied && reason != pb.CodeOverQuota { // those texts may quote users' data
		line = append(line, "err", clip(err.Error(), textBytesMax))
	}
	r.log.Warn("a client was refused", line...)
}

// noteRefusals notes the refusals among the answers of a stream.
func (b *batches) noteRefusals(done []outcome) {
	for i := range done {
		if err := done[i].err; err != nil {
			b.s.refusals.note(b.who, "", "Stream", err)
		} else if text := done[i].refusal; text != "" {
			b.s.refusals.noteAnswer(b.who, "", "Stream", text)
		}
	}
}

// noteAnswer notes a machine's refusal. Over gRPC that is a field of the answer, and not an error.
func (r *refusals) noteAnswer(who sender, from, what, text string) {
	r.note(who, from, what, refused(service.Receipt{Err: text}))
}

var errMessageTooLarge = engine.ErrTooLarge.Because("the message is longer than any command may be")

// refusedAsTooLarge reports whether the connect library has answered a call by itself, because the
// message was too long. It does so before any interceptor runs.
func refusedAsTooLarge(w *statusWriter) bool {
	code, h := strconv.Itoa(int(connect.CodeResourceExhausted)), w.Header()
	return w.status == http.StatusTooManyRequests || h.Get("Grpc-Status") == code || h.Get(http.TrailerPrefix+"Grpc-Status") == code
}

var errEvicted = errors.New("the node has as many connections as it takes, so it closed this one for a new one")

// noteEvicted notes a connection that was closed to make room.
func (s *Server) noteEvicted(c *placedConn) {
	s.metrics.refused.Inc()
	s.refusals.note(sender{caller: c.caller.Load()}, c.RemoteAddr().String(), "connection", errEvicted)
}
