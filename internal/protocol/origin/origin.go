// Package origin carries who has sent a request, and in which trace, from the client port to a node's reports.
// Neither is replicated, and neither decides anything.
package origin

import "context"

// Header is the HTTP header of W3C Trace Context.
const Header = "Traceparent"

// An Origin is where a request comes from. Each field may be empty.
type Origin struct {
	// Caller is the name of a token or certificate, or else the client's host.
	Caller string
	// Traceparent is as the client has sent it.
	Traceparent string
}

type key struct{}

// In returns a context that has the origin.
func (o Origin) In(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, o) }

// Of returns the origin in ctx, or the zero value.
func Of(ctx context.Context) Origin {
	o, _ := ctx.Value(key{}).(Origin)
	return o
}

// TraceID returns the trace's id in a traceparent, or "" if that is malformed.
func TraceID(traceparent string) string {
	const shape = "xx-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-xxxxxxxxxxxxxxxx-xx"
	if len(traceparent) != len(shape) {
		return ""
	}
	for i := range len(shape) {
		c := traceparent[i]
		isHex := '0' <= c && c <= '9' || 'a' <= c && c <= 'f'
		if shape[i] == 'x' && !isHex || shape[i] == '-' && c != '-' {
			return ""
		}
	}
	return traceparent[3:35]
}
