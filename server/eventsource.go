package server

import (
	"cmp"
	"net/http"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
)

// This file has what a browser's EventSource needs. When a stream has ended, it sends its first request again,
// with the last id that it has got. But any status other than 200 closes it for good.

const eventStream = "text/event-stream"

// resumeAt returns where a stream begins: after the last id, or else where a parameter says.
func (r *request) resumeAt(parameter string) string {
	return cmp.Or(r.Header.Get(headerLastEvent), r.query.Get(parameter))
}

// writeFailure is writeError, except that an EventSource gets an error that may pass as the only event of a stream.
func writeFailure(w http.ResponseWriter, r *http.Request, err error) {
	if !isEventSource(r) || !mayPass(engine.AsError(err).Code) {
		writeError(w, err)
		return
	}
	out := newLines(w, r)
	// By the standard, an event without an id makes a new stream forget the last one.
	_ = out.fail(r.Header.Get(headerLastEvent), err)
}

// isEventSource reports whether a request is for a stream, and accepts nothing but server-sent events.
func isEventSource(r *http.Request) bool {
	is := func(pattern string) bool {
		_, ok := match(pattern, r.URL.EscapedPath())
		return ok
	}
	return r.Method == http.MethodGet && r.Header.Get("Accept") == eventStream &&
		(is(tailPath) || is(eventsPath) || is(listPath) && r.URL.Query().Has("watch"))
}

// mayPass reports whether the same request may succeed later.
func mayPass(code engine.Code) bool {
	row := pb.RowOf(string(code))
	return row.Retry != pb.Return || row.HTTP == http.StatusServiceUnavailable
}
