package diarchy

import "github.com/diarchy/diarchy/framework/engine"

const (
	codeRefused   engine.Code = "refused"
	codeOverQuota engine.Code = "over_quota"
	codeSkipped   engine.Code = "skipped"
	codeGivenUp   engine.Code = "given_up"
)

// isFinal reports whether an error goes to the caller without a retry. A test keeps it equal to
// the table in client/clientpb. Importing that table would link the client protocol and its
// library into every program that embeds a node.
func isFinal(code engine.Code) bool {
	switch code {
	case codeRefused, codeOverQuota, codeSkipped, codeGivenUp, engine.CodeDeadline, engine.CodeTooLarge, engine.CodeInvalid, engine.CodeUnsupported, engine.CodeDenied, engine.CodeConflict,
		engine.CodeNoSuchGroup, engine.CodeGroupExists, engine.CodeNoSuchNode, engine.CodeGroupDown, engine.CodeHalted,
		engine.CodeSessionExpired, engine.CodeResultGone, engine.CodeCompacted, engine.CodeOtherHistory, engine.CodeKeyReused, engine.CodeWaiting,
		engine.CodeNoSuchConsumer, engine.CodeConsumerReplaced, engine.CodeConsumerRewound,
		engine.CodeMembershipChanged, engine.CodeChangeInProgress, engine.CodeWouldLoseQuorum, engine.CodeNotCaughtUp, engine.CodeNotUpgraded:
		return true
	}
	return false
}
