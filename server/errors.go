package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

type errorBody struct {
	Code     string `json:"code"`
	Message  string `json:"message"`
	Happened string `json:"happened"`
	// Leader is the client address of the group's leader.
	Leader string `json:"leader,omitempty"`
	Index  uint64 `json:"index,omitempty"`
	// RetryAfterMs is more exact than the header Retry-After.
	RetryAfterMs int64  `json:"retry_after_ms,omitempty"`
	LastEvent    string `json:"last_event,omitempty"`
}

func happenedOf(e *engine.Error) pb.Happened { return pb.Happened(e.Happened) }

func bodyOf(e *engine.Error) errorBody {
	return errorBody{
		Code: string(e.Code), Message: e.Error(), Happened: happenedOf(e).Word(),
		Leader: e.LeaderAddr, Index: e.Index, RetryAfterMs: e.RetryAfter.Milliseconds(), LastEvent: e.LastEvent,
	}
}

// writeError writes an error as a plain HTTP response.
func writeError(w http.ResponseWriter, err error) {
	e := engine.AsError(err)
	row := pb.RowOf(string(e.Code))
	h := w.Header()
	h.Del("Content-Length")
	if row.Retry == pb.Later || e.Code == pb.CodeNoQuorum || e.Code == pb.CodeMachineDown {
		h.Set("Retry-After", strconv.Itoa(max(1, int(math.Ceil(e.RetryAfter.Seconds())))))
	}
	if e.Code == pb.CodeUnauthenticated {
		h.Set("WWW-Authenticate", "Bearer")
	}
	if e.Code == pb.CodeResultGone {
		h.Set(headerIndex, strconv.FormatUint(e.Index, 10))
	}
	if e.Duplicate {
		h.Set(headerRepeated, "true")
	}
	writeJSON(w, row.HTTP, bodyOf(e))
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		// Only a programming error can make one of our own types fail to marshal.
		status = http.StatusInternalServerError
		b = []byte(`{"code":"internal","message":"the response could not be encoded as JSON","happened":"maybe"}`)
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(append(b, '\n'))
}

// toConnect converts an error to its gRPC form. Errors of the connect library, such as
// a message that is too long, stay as they are, unless they only wrap an error of our codec.
func toConnect(err error) error {
	var own *connect.Error
	if _, inside := errors.AsType[*engine.Error](err); err == nil || errors.As(err, &own) && (!inside || len(own.Details()) > 0) {
		return err
	}
	e := engine.AsError(err)
	c := connect.NewError(pb.RowOf(string(e.Code)).GRPC, briefError{e})
	detail := errorPB(e)
	detail.Message = shortened(detail.Message, detailTextMax)
	if d, err := connect.NewErrorDetail(detail); err == nil {
		c.AddDetail(d)
	}
	return c
}

// gRPC carries an error in headers: the status's text with up to three bytes for one, and both texts in base64.
// Node ends the whole connection at a header of 64 KiB. A machine's refusal can be far longer.
const (
	statusTextMax = 1 << 10
	detailTextMax = 32 << 10
)

// briefError is an error with a text that fits a status.
type briefError struct{ err error }

func (b briefError) Error() string { return shortened(service.ValidText(b.err.Error()), statusTextMax) }
func (b briefError) Unwrap() error { return b.err }

// shortened cuts a text in UTF-8 to at most so many bytes, and says that it has.
func shortened(text string, bytesMax int) string {
	if len(text) <= bytesMax {
		return text
	}
	note := fmt.Sprintf("... (shortened from %d bytes)", len(text))
	return strings.ToValidUTF8(text[:bytesMax-len(note)], "") + note
}

func errorPB(e *engine.Error) *pb.Error {
	return &pb.Error{
		Code: string(e.Code), Message: service.ValidText(e.Error()), Happened: happenedOf(e),
		Leader: string(e.Leader), LeaderAddr: e.LeaderAddr, Index: e.Index, RetryAfterMs: uint32(e.RetryAfter.Milliseconds()),
		Duplicate: e.Duplicate, LastEvent: e.LastEvent,
	}
}

func quote(s string) string {
	if len(s) > 100 {
		s = s[:100]
	}
	return strconv.Quote(s)
}
