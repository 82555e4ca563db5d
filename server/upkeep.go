package server

import (
	"net/http"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// upkeep is what a request does for a session. A client must not lose its locks through its own load, nor
// be unable to let go of them. So these requests have rate limits of their own, and room in a full budget.
type upkeep uint8

const (
	noUpkeep upkeep = iota
	keepsAlive
	letsGo // closes a session, or gives a call up
	// consumes gets the room too, since a backlog must drain in an overload. It counts against the usual rate limit.
	consumes
)

const (
	sessionRoute   = "/v1/groups/{group}/sessions/{session}"
	keepAliveRoute = sessionRoute + "/keepalive"
	callRoute      = sessionRoute + "/calls/{call}"
)

const (
	// keepAlivesMin is the least rate limit of keep-alives. Their number follows the sessions that are open, not
	// the rate at which those were opened. Letting go needs no more than the caller's rate, and writes to the log.
	keepAlivesMin = 1000
	// upkeepBytes is up to which length the message of such a request is within openBytes.
	upkeepBytes = 1 << 10
)

func upkeepOf(r *http.Request) upkeep {
	is := func(method, route string) (ok bool) {
		if r.Method == method {
			_, ok = match(route, r.URL.EscapedPath())
		}
		return ok
	}
	switch path := r.URL.Path; {
	case path == pb.DiarchyKeepAliveProcedure, is(http.MethodPost, keepAliveRoute):
		return keepsAlive
	case path == pb.DiarchyCloseSessionProcedure, path == pb.DiarchyGiveUpProcedure, is(http.MethodDelete, sessionRoute), is(http.MethodDelete, callRoute):
		return letsGo
	case path == pb.DiarchyFetchEventsProcedure, path == pb.DiarchyAckEventsProcedure, path == pb.DiarchyReleaseConsumerProcedure,
		is(http.MethodPost, fetchRoute), is(http.MethodPost, ackRoute), is(http.MethodPost, releaseRoute):
		return consumes
	}
	return noUpkeep
}
