package clientpb

import (
	"net/http"

	"connectrpc.com/connect"
)

// Retry says how the client library reacts to an error.
type Retry uint8

// The retry rules. Retries continue until the caller's context ends.
const (
	// Return: return the error to the caller.
	Return Retry = iota
	// Elsewhere: retry after a pause, at the leader named in the error or at another
	// node.
	Elsewhere
	// Later: retry at the same node after a pause.
	Later
	// InSession: retry reads, and commands in a session, because a retry cannot execute them
	// twice. Return the error for all other commands.
	InSession
	// Briefly: like Later, but return the error after two seconds. A command of an ordered session,
	// and one that may have been executed, are retried until the context ends.
	Briefly
)

func (r Retry) String() string {
	return [...]string{
		"returns the error",
		"retries at the leader or another node",
		"retries after a pause",
		"retries reads and commands in a session, else returns the error",
		"retries for 2 seconds; without that limit in an ordered session, or if an earlier attempt may have happened",
	}[r]
}

// A Row of Table describes one error. Server and client both use Table, and a test
// compares docs/reference/errors.md with it.
type Row struct {
	Code     string
	Happened Happened
	GRPC     connect.Code
	HTTP     int
	// Exit is the exit code of the command line program.
	Exit  int
	Retry Retry
	// Meaning is the description in docs/reference/errors.md.
	Meaning string
}

// FeatureKeys is in VersionResponse.Features once the whole cluster honors idempotency keys. Until then, a node may ignore them.
const FeatureKeys = "idempotency_keys"

// FeatureRefuseDowngrade is in VersionResponse.Features once the whole cluster honors UpgradeRequest.RefuseDowngrade.
const FeatureRefuseDowngrade = "refuse_downgrade"

// FeatureNoAccess is in VersionResponse.Features if the node honors false in RestoreSnapshotRequest.Access.
const FeatureNoAccess = "no_access"

// Codes. The first group comes from the framework, the second from the server's API
// layer, the third from the client library itself.
const (
	CodeNotLeader         = "not_leader"
	CodeNoQuorum          = "no_quorum"
	CodeBusy              = "busy"
	CodeOutcomeUnknown    = "outcome_unknown"
	CodeDeadline          = "deadline"
	CodeTooLarge          = "too_large"
	CodeInvalid           = "invalid"
	CodeNoSuchGroup       = "no_such_group"
	CodeGroupExists       = "group_exists"
	CodeNoSuchNode        = "no_such_node"
	CodeSessionExpired    = "session_expired"
	CodeResultGone        = "result_gone"
	CodeSessionWindow     = "session_window"
	CodeSessionOrder      = "session_order"
	CodeCompacted         = "compacted"
	CodeOtherHistory      = "other_history"
	CodeUnsupported       = "unsupported"
	CodeMachineDown       = "machine_down"
	CodeMachineHalted     = "machine_halted"
	CodeStopped           = "stopped"
	CodeGroupDown         = "group_down"
	CodeMembershipChanged = "membership_changed"
	CodeChangeInProgress  = "change_in_progress"
	CodeWouldLoseQuorum   = "would_lose_quorum"
	CodeNotCaughtUp       = "not_caught_up"
	CodeNotUpgraded       = "not_upgraded"
	CodeConflict          = "conflict"
	CodeDenied            = "denied"
	CodeNoRoom            = "no_room"
	CodeKeyReused         = "key_reused"
	CodeTooManyKeys       = "too_many_keys"
	CodeNoSuchConsumer    = "no_such_consumer"
	CodeConsumerReplaced  = "consumer_replaced"
	CodeConsumerRewound   = "consumer_rewound"
	CodeInternal          = "internal"

	CodeRefused          = "refused"
	CodeOverQuota        = "over_quota"
	CodeSkipped          = "skipped"
	CodeWaiting          = "waiting"
	CodeGivenUp          = "given_up"
	CodeNotFound         = "not_found"
	CodeUnauthenticated  = "unauthenticated"
	CodeRateLimited      = "rate_limited"
	CodeCrossOrigin      = "cross_origin"
	CodeMediaType        = "media_type"
	CodeMethodNotAllowed = "method_not_allowed"
	CodeNotReady         = "not_ready"
	CodeOtherCluster     = "other_cluster"
	CodeSuperseded       = "superseded"

	CodeUnavailable = "unavailable"
	CodeClosed      = "closed"
)

const (
	no    = Happened_HAPPENED_NO
	maybe = Happened_HAPPENED_MAYBE
	yes   = Happened_HAPPENED_YES
)

// Table lists every error that a client can get, in the order of docs/reference/errors.md. The gRPC code
// UNAVAILABLE is used only if the request did not take effect, because generic gRPC clients
// retry a request that fails with this code.
var Table = []Row{
	{CodeNotLeader, no, connect.CodeUnavailable, http.StatusMisdirectedRequest, 1, Elsewhere,
		"The replica does not lead the group, and the request forbade forwarding. `leader` is the leader's address, when known."},
	{CodeNoQuorum, no, connect.CodeUnavailable, http.StatusServiceUnavailable, 1, Elsewhere,
		"No majority of the group's replicas answered in time. From a tail, watch or wait: the node has had no leader for some seconds."},
	{CodeBusy, no, connect.CodeResourceExhausted, http.StatusTooManyRequests, 1, Later,
		"The group is overloaded, a queue is full, a restore has created the group and not loaded it yet, the leader is saving the state before a restore or a revert, or a leader with a narrow link is handing over. From a tail: the subscriber was too slow; `index` is the next command it has not received."},
	{CodeOutcomeUnknown, maybe, connect.CodeUnknown, http.StatusGatewayTimeout, 1, InSession,
		"The answer was lost: the command may have been executed, or may still be."},
	{CodeDeadline, no, connect.CodeDeadlineExceeded, http.StatusServiceUnavailable, 1, Return,
		"The time ran out before the request was started."},
	{CodeTooLarge, no, connect.CodeInvalidArgument, http.StatusRequestEntityTooLarge, 1, Return,
		"The command, query or body is over its limit; the message says which."},
	{CodeInvalid, no, connect.CodeInvalidArgument, http.StatusBadRequest, 2, Return,
		"The request is malformed; the message says what was expected."},
	{CodeNoSuchGroup, no, connect.CodeNotFound, http.StatusNotFound, 1, Return,
		"No group of this name is in the catalogue; see `diarchy group list`."},
	{CodeGroupExists, no, connect.CodeAlreadyExists, http.StatusConflict, 1, Return,
		"A group of this name exists already."},
	{CodeNoSuchNode, no, connect.CodeNotFound, http.StatusNotFound, 1, Return,
		"No node of this name or id is in the cluster; see `diarchy members`."},
	{CodeSessionExpired, maybe, connect.CodeFailedPrecondition, http.StatusGone, 1, Return,
		"The session was evicted or closed, or has timed out. Commands sent in it before may have been executed; one that waited for its answer was. The client library replaces its own session, and retries, if no earlier attempt can have executed the command."},
	{CodeResultGone, yes, connect.CodeFailedPrecondition, http.StatusGone, 1, Return,
		"The command was executed, as number `index`. Its result is too large, cannot be encoded, or is no longer kept for a retry. For a command that waited: the machine may have answered it."},
	{CodeSessionWindow, no, connect.CodeResourceExhausted, http.StatusTooManyRequests, 1, Later,
		"The session has more commands in flight than its window allows."},
	{CodeSessionOrder, no, connect.CodeAborted, http.StatusConflict, 1, Later,
		"An earlier command of this ordered session has not arrived yet."},
	{CodeCompacted, no, connect.CodeOutOfRange, http.StatusGone, 1, Return,
		"The requested commands or events are no longer kept; `index` is the oldest command that is. Or the events are older than the access token. For a consumer, `last_event` is the last event that is gone."},
	{CodeOtherHistory, no, connect.CodeFailedPrecondition, http.StatusPreconditionFailed, 1, Return,
		"The group was restored, recovered or created again after the token or position was issued: read again without it."},
	{CodeUnsupported, no, connect.CodeUnimplemented, http.StatusNotImplemented, 1, Return,
		"The engine, state machine or node does not support this."},
	{CodeMachineDown, no, connect.CodeUnavailable, http.StatusServiceUnavailable, 1, Elsewhere,
		"The replica's state machine is not running. It is being restarted, or `group status` says why not."},
	{CodeMachineHalted, no, connect.CodeFailedPrecondition, http.StatusServiceUnavailable, 1, Return,
		"The group is halted: one command crashes its state machine on every replica. The message names the command; `group resolve` unblocks the group. Or its voters [have different results or states](../runbooks/replicas-diverged.md), and none has a majority."},
	{CodeStopped, no, connect.CodeUnavailable, http.StatusServiceUnavailable, 1, Elsewhere,
		"The replica or node has stopped, is stopping, or is still starting."},
	{CodeGroupDown, no, connect.CodeFailedPrecondition, http.StatusServiceUnavailable, 1, Return,
		"None of the group's replicas can start, and retrying does not help. The message says why and what to do."},
	{CodeMembershipChanged, no, connect.CodeAborted, http.StatusConflict, 1, Return,
		"The membership has changed since you looked (`based_on`): look again."},
	{CodeChangeInProgress, no, connect.CodeAborted, http.StatusConflict, 1, Return,
		"Another membership change is in progress."},
	{CodeWouldLoseQuorum, no, connect.CodeFailedPrecondition, http.StatusConflict, 1, Return,
		"The change would leave the group without a live quorum; `--force` makes it anyway."},
	{CodeNotCaughtUp, no, connect.CodeFailedPrecondition, http.StatusConflict, 1, Return,
		"The replica to promote has not caught up with the leader."},
	{CodeNotUpgraded, no, connect.CodeFailedPrecondition, http.StatusConflict, 1, Return,
		"The group did not switch to the new machine, because too few replicas had it ready in time. The old machine continues; nothing was changed."},
	{CodeConflict, no, connect.CodeFailedPrecondition, http.StatusConflict, 1, Return,
		"The request contradicts what exists; the message names both. From `kv`: the key's revision is not the given one."},
	{CodeDenied, no, connect.CodePermissionDenied, http.StatusForbidden, 1, Return,
		"The token allows only reads, or the operation is not allowed here."},
	{CodeNoRoom, no, connect.CodeResourceExhausted, http.StatusInsufficientStorage, 1, Briefly,
		"A node of the group is short of memory or disk, or the backlog of its consumers is full; the message names the node or the consumer. Reads and commands that free room still work, and the others do again when there is room."},
	{CodeKeyReused, no, connect.CodeFailedPrecondition, http.StatusUnprocessableEntity, 1, Return,
		"An earlier command with this idempotency key was executed, as number `index`; the message says if it was rejected or skipped. This one has other bytes, and was not executed. If it is a repeat, look up the earlier outcome before you use a new key."},
	{CodeTooManyKeys, no, connect.CodeResourceExhausted, http.StatusInsufficientStorage, 1, Briefly,
		"The group has no room for a new idempotency key of this caller, until older ones expire or `diarchy group limits` raises the limit. Repeats and commands without a key still work."},
	{CodeNoSuchConsumer, no, connect.CodeNotFound, http.StatusNotFound, 1, Return,
		"The group has no consumer of this name; see `diarchy consumer list`."},
	{CodeConsumerReplaced, no, connect.CodeAborted, http.StatusConflict, 1, Return,
		"The caller is no longer the consumer's active process. Fetch without a turn to wait for the next one, as the libraries' loops do."},
	{CodeConsumerRewound, no, connect.CodeFailedPrecondition, http.StatusPreconditionFailed, 1, Return,
		"A restore, revert or recovery has stopped the consumer. `last_event` is its last event that has survived. Undo the effects of later ones, then resume it."},
	{CodeInternal, maybe, connect.CodeInternal, http.StatusInternalServerError, 1, InSession,
		"An internal error of the server; see its log."},

	{CodeRefused, yes, connect.CodeFailedPrecondition, http.StatusUnprocessableEntity, 1, Return,
		"The state machine executed the command and refused it; the message is the machine's. Nothing failed. Over gRPC this is the field `error` of the answer, not a status."},
	{CodeOverQuota, yes, connect.CodeResourceExhausted, http.StatusInsufficientStorage, 1, Return,
		"Like `refused`, because the command would grow the group's state beyond its quota. Nothing was changed. Delete data or run `diarchy group quota`, then send it as a new command. Over gRPC the field `error` begins with `over the group's quota:`."},
	{CodeSkipped, no, connect.CodeFailedPrecondition, http.StatusUnprocessableEntity, 1, Return,
		"The command crashed the state machine, and its group has skipped it, as number `index`. It had no effect. The message has the exception's text. Do not send it again until the state machine is fixed. Clients report it as a kind of `refused`. Over gRPC the field `error` begins with `the command was skipped:`."},
	{CodeWaiting, yes, connect.CodeDeadlineExceeded, http.StatusRequestTimeout, 1, Return,
		"Over HTTP: the command was executed, as number `index`, and its machine has not answered it yet. `GET` the path in `Location` to wait on, or `DELETE` it to give the call up. In any protocol, a repeat by idempotency key gets this while the first command waits: repeat it later."},
	{CodeGivenUp, yes, connect.CodeCanceled, http.StatusGone, 1, Return,
		"The command was executed, as number `index`, and had to wait. It was given up before its machine answered, and the machine has been told."},
	{CodeNotFound, no, connect.CodeNotFound, http.StatusNotFound, 1, Return,
		"The key, path or method does not exist."},
	{CodeUnauthenticated, no, connect.CodeUnauthenticated, http.StatusUnauthorized, 1, Return,
		"A token is required, and the request had none or a wrong one."},
	{CodeRateLimited, no, connect.CodeResourceExhausted, http.StatusTooManyRequests, 1, Later,
		"The token or certificate has sent this node more requests a second than its rate limit allows; see `diarchy access list`."},
	{CodeCrossOrigin, no, connect.CodePermissionDenied, http.StatusForbidden, 1, Return,
		"The request came from a page of another site in a browser."},
	{CodeMediaType, no, connect.CodeInvalidArgument, http.StatusUnsupportedMediaType, 1, Return,
		"The content type is not supported, or is one that a page of another site could send."},
	{CodeMethodNotAllowed, no, connect.CodeUnimplemented, http.StatusMethodNotAllowed, 1, Return,
		"The path does not support this method; `Allow` lists the ones it does."},
	{CodeNotReady, no, connect.CodeUnavailable, http.StatusServiceUnavailable, 1, Elsewhere,
		"The node is not ready; the message says what it waits for."},
	{CodeOtherCluster, no, connect.CodeUnavailable, http.StatusMisdirectedRequest, 1, Elsewhere,
		"The node does not belong to the cluster that the request names in `Diarchy-Cluster`. It has lost its data, its address was given to another cluster, or a node's `client.advertise` is wrong. If you have replaced the cluster on purpose, restart the client."},
	{CodeSuperseded, no, connect.CodeUnavailable, http.StatusMisdirectedRequest, 1, Elsewhere,
		"The client has seen a failover or recovery that this node has not. If you have kept the old site on purpose, stop the other one and restart the client."},

	{CodeUnavailable, no, connect.CodeUnavailable, http.StatusServiceUnavailable, 1, Elsewhere,
		"From the client library: there was no connection to the node, so nothing was sent."},
	{CodeClosed, no, connect.CodeCanceled, http.StatusServiceUnavailable, 1, Return,
		"From the client library: the client has been closed."},
}

var rows = func() map[string]*Row {
	m := make(map[string]*Row, len(Table))
	for i := range Table {
		m[Table[i].Code] = &Table[i]
	}
	return m
}()

// RowOf returns the row of a code. An unknown code, perhaps from a newer server, gets
// the row of CodeInternal, whose outcome is "maybe".
func RowOf(code string) *Row {
	if r, ok := rows[code]; ok {
		return r
	}
	return rows[CodeInternal]
}

func (h Happened) Word() string {
	switch h {
	case no:
		return "no"
	case yes:
		return "yes"
	}
	return "maybe"
}
