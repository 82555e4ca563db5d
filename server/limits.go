package server

import (
	"fmt"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Packages clientpb and service both define this limit. This line does not compile if the
// two values differ.
var _ = [1]struct{}{}[pb.CommandBytesMax-service.CommandBytesMax]

// messageBytesMax limits one gRPC message. It is enough for a command of the maximum length
// and 1 MiB of other data.
func (s *Server) messageBytesMax() int { return s.cfg.CommandBytesMax + 1<<20 }

// bodyBytesMax returns the maximum length of a request body for a group. It is the group's
// own limit, if this node knows that limit. The node's limit is usually higher, and would
// let each connection occupy more memory.
func (s *Server) bodyBytesMax(group string) int {
	if n := s.svc.CommandBytes(group); n > 0 {
		return min(n, s.cfg.CommandBytesMax)
	}
	return s.cfg.CommandBytesMax
}

// checkSize applies the node's limit to the size of a command. The group later
// applies its own limit.
func (s *Server) checkSize(data []byte) error {
	if len(data) > s.cfg.CommandBytesMax {
		return s.tooLarge(fmt.Sprintf("%d bytes are", len(data)), s.cfg.CommandBytesMax)
	}
	return nil
}

// queryBytesMin is how long a query of a call may be in any group. Clients make the queries of lists and
// watches themselves, and these must work in a group with very short commands too.
const queryBytesMin = 1 << 20

// checkQuerySize applies the node's and the group's limit to a query, because the group does not.
func (s *Server) checkQuerySize(group string, data []byte) error {
	if len(data) <= queryBytesMin {
		return s.checkSize(data)
	}
	if most := s.bodyBytesMax(group); len(data) > most {
		return s.tooLarge(fmt.Sprintf("%d bytes are", len(data)), most)
	}
	return nil
}

// tooLarge returns the error for a command or query that is too large. The parameter "most" is
// the exceeded limit. The error says whether it is the limit of the node or of the group. The
// parameter "what" is the beginning of the text, for example "5 bytes are".
func (s *Server) tooLarge(what string, most int) error {
	switch most {
	case service.CommandBytesMax:
		return engine.ErrTooLarge.Because("%s over the limit of %d, the highest limits.command_bytes", what, most)
	case s.cfg.CommandBytesMax:
		return engine.ErrTooLarge.Because("%s over this node's limit of %d", what, most)
	}
	return engine.ErrTooLarge.Because("%s over this group's limit of %d (limits.command_bytes)", what, most)
}

// checkGroupName refuses a name that no group can have, before other errors repeat it.
func checkGroupName(name string) error {
	if len(name) > service.NameBytesMax {
		return engine.ErrNoSuchGroup.Because("no such group: %s has %d bytes, and a name at most %d", quote(name), len(name), service.NameBytesMax)
	}
	return nil
}
