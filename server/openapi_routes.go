package server

import (
	"net/http"
	"slices"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

// This file has the words of the OpenAPI description. A new route needs an entry in "operations", and a
// request in TestAnswersFitTheOpenAPI.

const aboutAPI = "The plain HTTP routes of a node. Any node answers for any group of its cluster. Administration, such as creating " +
	"groups, is in the gRPC service `diarchy.v1.Diarchy` on the same port. The manual is docs/reference/http-api.md in Diarchy's source.\n\n" +
	"**Retries.** An error says in `happened` whether the request took effect. Send a command again only after `no`, or within a " +
	"session: open one, and number its commands in `Diarchy-Seq`.\n\n" +
	"**Numbers** are JSON numbers. Those of commands, and so revisions, stay below 2^53, and JavaScript reads them exactly. " +
	"Counters of the operation `add`, and the positions, terms, ids and digests in a status, can be larger.\n\n" +
	"**Streams** (`tail`, `events` and `watch`) do not end by themselves, so read their bodies as they arrive. The schema for " +
	"`application/x-ndjson` is that of one line. With `Accept: text/event-stream`, each such line is the data of an event. If that is " +
	"all that a request accepts, an error that may pass comes as the event `error`, with the status 200.\n\n" +
	"Every `GET` also works as `HEAD`. Unknown parameters are refused, and so is `Idempotency-Key` on a write that does not list it. " +
	"Later releases may add fields and error codes."

var tags = []object{
	{"name": "machines", "description": "Commands, queries and events of any state machine."},
	{"name": "keys", "description": "The key-value machine."},
	{"name": "consumers", "description": "Durable delivery of events to other systems."},
	{"name": "sessions", "description": "Safe retries, timeouts, and answers that come later."},
	{"name": "groups", "description": "The status, backups, programs and engines of groups."},
	{"name": "cluster", "description": "The health of the cluster and of this node."},
	{"name": "internal", "description": "For the live page, profilers and the Go client. Other clients need none of these."},
}

func asJSON(v any) content { return content{"application/json": v} }

func asLines(line any) content {
	return content{"application/x-ndjson": either{line, errorLine{}}, "text/event-stream": aText}
}

var (
	asBytes   = content{"application/octet-stream": rawBytes}
	asCallEnd = content{"application/octet-stream": rawBytes, "application/json": writeResult{}}
)

func gives(about string, c content) map[int]answer { return map[int]answer{http.StatusOK: {about, c}} }

func givesNothing(about string) map[int]answer {
	return map[int]answer{http.StatusNoContent: {about: about}}
}

// Sets of headers and of errors that several routes have.
var (
	inSession  = []string{headerSession, headerSeq, headerAcked}
	withKey    = slices.Concat(inSession, []string{headerKey})
	ofState    = []string{headerIndex, headerHistory}
	ofCommand  = []string{headerIndex, headerHistory, headerRepeated, headerKeyed}
	ofRead     = []string{headerIndex, headerHistory, headerAge}
	ofCommands = []string{pb.CodeRefused, pb.CodeOverQuota, pb.CodeSkipped, pb.CodeNoRoom, pb.CodeKeyReused, pb.CodeTooManyKeys, pb.CodeOutcomeUnknown, pb.CodeSessionExpired, pb.CodeResultGone}
	ofCalls    = []string{pb.CodeRefused, pb.CodeWaiting, pb.CodeGivenUp, pb.CodeSessionExpired, pb.CodeResultGone}
	ofStreams  = []string{pb.CodeCompacted, pb.CodeOtherHistory}
	ofTurns    = []string{pb.CodeNoSuchConsumer, pb.CodeConsumerReplaced, pb.CodeConsumerRewound, pb.CodeCompacted}
)

// operations has every route, by its method and path.
var operations = map[string]operation{
	"POST /v1/groups/{group}/propose": {
		tag: "machines", id: "propose", summary: "Execute a command",
		more:  "Within a session, the machine may answer later. The request then waits for up to `wait`.",
		sends: withKey, body: asBytes, answers: gives("The machine's answer, unchanged.", asBytes), gets: ofCommand,
		errors: slices.Concat(ofCommands, []string{pb.CodeWaiting, pb.CodeGivenUp}),
	},
	"POST /v1/groups/{group}/query": {
		tag: "machines", id: "query", summary: "Ask the machine a query",
		sends: ofState, body: asBytes, answers: gives("The machine's answer, unchanged.", asBytes), gets: ofRead, errors: []string{pb.CodeOtherHistory},
	},
	"GET /v1/groups/{group}/events": {
		tag: "machines", id: "followEvents", summary: "Follow the machine's events",
		more: "Send either `topic` or `prefix`. The events begin now, after a position, or after the command in the headers.",
		params: map[string]parameter{
			"prefix": {aText, "Selects the topics that begin with this. An empty one selects all."},
			"after":  {aText, "The last `position` that you have got, or the number of a command."},
		},
		sends: []string{headerIndex, headerHistory, headerLastEvent}, errors: ofStreams,
		answers: gives("The events. A line with only a position says that everything before it was sent.", asLines(eventLine{})),
	},
	"GET " + tailPath: {
		tag: "machines", id: "tail", summary: "Follow the committed commands",
		params: map[string]parameter{"from": {aCount, "The number of the first command. Without it, the next command is the first."}},
		sends:  []string{headerHistory, headerLastEvent}, errors: ofStreams,
		answers: gives("The commands in order. Empty lines keep the connection alive.", asLines(tailLine{})),
	},

	"GET " + consumersRoute: {
		tag: "consumers", id: "listConsumers", summary: "List the consumers", answers: gives("The consumers and their backlogs.", asJSON(consumerList{})),
	},
	"PUT " + consumerRoute: {
		tag: "consumers", id: "createConsumer", summary: "Create a consumer",
		more:    "Without `topic` or `prefix` it selects all events. The group keeps them until they are acknowledged, and rejects commands when its backlog is full.",
		params:  map[string]parameter{"prefix": {aText, "Selects the topics that begin with this."}},
		answers: givesNothing("The consumer exists."), errors: []string{pb.CodeConflict},
	},
	"DELETE " + consumerRoute: {
		tag: "consumers", id: "deleteConsumer", summary: "Delete a consumer",
		answers: givesNothing("The consumer and its backlog are deleted."), errors: []string{pb.CodeNoSuchConsumer},
	},
	"POST " + fetchRoute: {
		tag: "consumers", id: "fetchEvents", summary: "Fetch a consumer's next events",
		more: "Makes the caller the active process if no other is, and renews its lease. It acknowledges nothing, and may be repeated. " +
			"A batch that begins with the same event as the one before is halved.",
		params: map[string]parameter{
			"wait":       {aDuration, "How long to wait for the turn and for events: not at all unless given, at most 30s and half of the lease."},
			"after":      {aText, "The id of the last event that you have. Without it, the last one that was acknowledged."},
			"max_events": {aCount, "The most events to return."},
			"max_bytes":  {aCount, "The most bytes of events to return: 256 KiB unless given, at most 1 MiB. One event always fits."},
			"process":    {aText, "The caller's name. Callers with the same name count as one process, also those without a name."},
			"lease":      {aDuration, "How long the caller stays active without another fetch: 10s unless given, 1s to 1h."},
			"lease_only": {aFlag, "Return as soon as the caller is active, without events."},
		},
		answers: gives("The events. `turn` is 0 if another process is active.", asJSON(eventBatch{})), errors: ofTurns,
	},
	"POST " + ackRoute: {
		tag: "consumers", id: "ackEvents", summary: "Acknowledge events", answers: givesNothing("The events will not be delivered again."), errors: ofTurns,
	},
	"POST " + skipRoute: {
		tag: "consumers", id: "skipEvents", summary: "Drop events without delivering them",
		answers: givesNothing("The events are dropped."), gets: []string{headerDropped},
		errors: []string{pb.CodeNoSuchConsumer},
	},
	"POST " + releaseRoute: {
		tag: "consumers", id: "releaseConsumer", summary: "End a turn",
		answers: givesNothing("Another process can take over at once."), errors: []string{pb.CodeNoSuchConsumer},
	},
	"POST " + resumeRoute: {
		tag: "consumers", id: "resumeConsumer", summary: "Resume a consumer after a restore, revert or recovery",
		params:  map[string]parameter{"last_event": {aText, "From the error `consumer_rewound`. With it, a further restore cannot go unnoticed."}},
		answers: givesNothing("The consumer delivers events again."), errors: []string{pb.CodeNoSuchConsumer, pb.CodeConsumerRewound, pb.CodeCompacted},
	},

	"GET /v1/groups/{group}/kv/{key...}": {
		tag: "keys", id: "getKey", summary: "Read a key",
		sends: ofState, answers: gives("The value, unchanged.", asBytes), gets: slices.Concat(ofRead, []string{headerRevision, headerExpires}),
		errors: []string{pb.CodeNotFound, pb.CodeNoSuchGroup, pb.CodeOtherHistory},
	},
	"PUT /v1/groups/{group}/kv/{key...}": {
		tag: "keys", id: "putKey", summary: "Write a key, or take a lock",
		more: "`hold` needs a session with `ttl`. The answer's `revision` is then the lock's fencing token. After `waiting`, repeat the request " +
			"with the same `Diarchy-Seq`, or `GET` the path in `Location`.",
		params: map[string]parameter{"ttl": {aDuration, "The key expires after this time."}},
		sends:  withKey, body: asBytes, answers: gives("The key was written.", asJSON(writeResult{})), gets: ofCommand,
		errors: slices.Concat(ofCommands, []string{pb.CodeConflict, pb.CodeWaiting}),
	},
	"DELETE /v1/groups/{group}/kv/{key...}": {
		tag: "keys", id: "deleteKey", summary: "Delete a key",
		sends: withKey, answers: gives("`deleted` tells whether the key existed.", asJSON(writeResult{})), gets: ofCommand,
		errors: slices.Concat(ofCommands, []string{pb.CodeConflict}),
	},
	"GET /v1/groups/{group}/kv": {
		tag: "keys", id: "listKeys", summary: "List keys, or watch them",
		more:  "With `watch` the answer is a stream, and only `prefix`, `keys_only` and `from` may be sent.",
		sends: []string{headerIndex, headerHistory, headerLastEvent}, gets: ofRead, errors: ofStreams,
		answers: gives("The items. With `watch`: the items, and then every change.", content{
			"application/json": keyList{}, "application/x-ndjson": either{watchLine{}, errorLine{}}, "text/event-stream": aText,
		}),
	},
	"POST /v1/groups/{group}/kv": {
		tag: "keys", id: "transact", summary: "Execute a transaction",
		more:  "Executes the operations in `then` if all conditions in `if` hold, and otherwise those in `else`. If one fails, none takes effect.",
		sends: withKey, body: asJSON(transaction{}), gets: ofCommand, errors: ofCommands,
		answers: gives("`held` tells whether the conditions held. `failed` has those that did not.", asJSON(txnResult{})),
	},
	"DELETE /v1/groups/{group}/kv": {
		tag: "keys", id: "deleteKeys", summary: "Delete the keys with a prefix",
		more:   "Send either `prefix` or `all`, and repeat the request while `more` is true.",
		params: map[string]parameter{"limit": {aCount, "The most keys to delete: 1,000, or fewer."}},
		sends:  inSession, answers: gives("The first keys were deleted, in one transaction.", asJSON(deletedKeys{})), gets: ofCommand, errors: ofCommands,
	},

	"PUT " + sessionRoute: {
		tag: "sessions", id: "openSession", summary: "Open a session", more: "Opening it again does no harm.",
		params:  map[string]parameter{"ttl": {aDuration, "The session ends after this time without a keep-alive: 1s to 24h."}},
		answers: givesNothing("The session is open."),
	},
	"DELETE " + sessionRoute: {
		tag: "sessions", id: "closeSession", summary: "Close a session", answers: givesNothing("The session is closed, and what it held is released."),
	},
	"POST " + keepAliveRoute: {
		tag: "sessions", id: "keepAlive", summary: "Start a session's timeout anew",
		answers: givesNothing("The timeout counts from when you sent the request."), errors: []string{pb.CodeSessionExpired},
	},
	"GET " + callRoute: {
		tag: "sessions", id: "awaitCall", summary: "Wait for an answer that comes later",
		sends: []string{headerHistory}, answers: gives("The machine's answer, unchanged. For a lock, that of `putKey`.", asCallEnd), gets: ofState, errors: ofCalls,
	},
	"DELETE " + callRoute: {
		tag: "sessions", id: "giveUpCall", summary: "Give up waiting for an answer",
		sends: []string{headerHistory}, gets: ofState, errors: []string{pb.CodeRefused, pb.CodeWaiting, pb.CodeSessionExpired, pb.CodeResultGone},
		answers: map[int]answer{http.StatusOK: {"The machine's answer, which came first.", asCallEnd}, http.StatusNoContent: {about: "The call is given up."}},
	},

	"GET /v1/groups": {tag: "groups", id: "listGroups", summary: "List the groups", answers: gives("All groups.", asJSON(groupList{}))},
	"GET /v1/groups/{group}": {
		tag: "groups", id: "getGroup", summary: "Get a group's status", errors: []string{pb.CodeNoSuchGroup},
		answers: gives("The group as its leader sees it. With `local`: this node's replica.", asJSON(either{service.GroupStatus{}, service.ReplicaStatus{}})),
	},
	"GET /v1/groups/{group}/checksum": {
		tag: "groups", id: "getChecksum", summary: "Hash the state of this node's replica",
		answers: gives("The hash, and the number of the last executed command.", asJSON(service.Checksum{})),
	},
	"GET " + statePath: {
		tag: "machines", id: "getState", summary: "Look at a part of the machine's state",
		more: "For machines with JSON snapshots or on SQLite. All callers share one capture, which may be old, so a program should send a query instead.",
		params: map[string]parameter{
			"from":  {aCount, "How many members of the value to leave out, or characters of a string."},
			"limit": {aCount, "The most members to return: 100 unless given, at most 1,000."},
		},
		answers: gives("The value, and where it is cut.", asJSON(service.State{})),
	},
	"GET " + selectPath: {
		tag: "machines", id: "select", summary: "Run a statement that only reads",
		more: "For machines on SQLite. The leader runs two statements at a time, each for at most a minute, so a program should send a query instead.",
		params: map[string]parameter{
			"sql":   {aText, "One statement, such as `select * from items`."},
			"limit": {aCount, "The most rows to return: 1,000 unless given, at most 100,000."},
		},
		answers: gives("The columns and rows. `more` says that rows were cut off, at the limit or after 2 MiB.", asJSON(service.Selection{})),
	},
	"GET " + activityPath: {
		tag: "internal", id: "getActivity", summary: "See what the machine has done lately",
		more: "This node's replica answers, or without one the leader. It records answers and output only for a minute after each request. " +
			"Commands and events are left out without the right to read the group's history.",
		params: map[string]parameter{
			"brief":  {aFlag, "Leaves out commands, events, callers and examples."},
			"output": {aFlag, "Adds the plugin's output, which needs the right to administer the group."},
			"after":  {aCount, "With `output`: only the lines after this time, in Unix nanoseconds."},
		},
		answers: gives("The newest commands, events, callers and waiting calls.", asJSON(service.Activity{})),
	},
	"GET /v1/groups/{group}/snapshot": {
		tag: "groups", id: "saveBackup", summary: "Take a backup",
		more:    "The backup is complete only if the trailers `Diarchy-Index` and `Diarchy-History` follow.",
		params:  map[string]parameter{"consistency": {parameters["consistency"].schema, "With `stale`, the backup is of this node's replica, and needs no other node."}},
		answers: gives("The backup.", asBytes),
	},
	"PUT /v1/groups/{group}/snapshot": {
		tag: "groups", id: "restoreBackup", summary: "Restore a backup, completely or not at all",
		body: asBytes, errors: []string{pb.CodeConflict},
		answers: gives("The group has the backup's state, and a new history.", asJSON(service.SnapshotReport{})),
	},
	"POST " + playPath: {
		tag: "groups", id: "playExport", summary: "Play an export, and get a backup of the state",
		more:   "No group changes. The group need not exist: it only says whose deployed programs may run.",
		params: map[string]parameter{"until": {aText, "The last command's number, a time with its zone, or `latest`."}},
		body:   asBytes, errors: []string{pb.CodeConflict, pb.CodeNoRoom}, answers: gives("The backup.", asBytes),
	},
	"GET " + programsPath: {
		tag: "groups", id: "listPrograms", summary: "List a group's deployed programs", more: "The group need not exist yet.",
		answers: gives("The programs, and the systems to build for.", asJSON(service.Programs{})),
	},
	"POST " + programsPath: {
		tag: "groups", id: "sendProgram", summary: "Send a signed program to a group's nodes",
		more: "The body is a bundle, as docs/reference/builds.md describes it. No group changes: create or upgrade it with the answer's `machine`.",
		body: asBytes, errors: []string{pb.CodeNoRoom}, answers: gives("The program is on the nodes, and in the catalogue.", asJSON(service.ProgramReport{})),
	},
	"GET " + programsPath + "/{machine}": {
		tag: "groups", id: "fetchProgram", summary: "Fetch a deployed program", errors: []string{pb.CodeConflict},
		answers: gives("Its bundle.", asBytes),
	},
	"PUT " + programsPath + "/{machine}": {
		tag: "groups", id: "copyProgram", summary: "Give a group another group's program",
		more:    "It is like sending the program, and needs the right to administer both groups.",
		params:  map[string]parameter{"source": {aText, "The group that has the program."}},
		errors:  []string{pb.CodeConflict, pb.CodeNoRoom},
		answers: gives("The program is on the nodes, and in the catalogue.", asJSON(service.ProgramReport{})),
	},
	"PUT /v1/groups/{group}/switch": {
		tag: "groups", id: "switchEngine", summary: "Switch a group's engine, durability or options", more: "What the body leaves out stays.",
		params: map[string]parameter{"wait": {aDuration, "Wait this long for the end of the switch."}},
		body:   asJSON(engineChange{}), errors: []string{pb.CodeConflict},
		answers: map[int]answer{
			http.StatusOK:       {"The switch has finished, or this was a dry run.", asJSON(service.SwitchReport{})},
			http.StatusAccepted: {"The switch is under way.", asJSON(service.SwitchReport{})},
		},
	},
	"DELETE /v1/groups/{group}/switch": {
		tag: "groups", id: "cancelSwitch", summary: "Call off a switch that is not yet decided", errors: []string{pb.CodeConflict},
		answers: map[int]answer{
			http.StatusOK:       {"No switch is under way.", asJSON(service.SwitchReport{})},
			http.StatusAccepted: {"The switch is called off.", asJSON(service.SwitchReport{})},
		},
	},

	"GET /v1/health": {
		tag: "cluster", id: "getHealth", summary: "Judge the health of the cluster",
		answers: gives("The problems, nodes and groups, also if the cluster is not well.", asJSON(service.ClusterHealth{})),
	},
	"GET /v1/nodes":  {tag: "cluster", id: "listNodes", summary: "List the nodes", answers: gives("All nodes.", asJSON(nodeList{}))},
	"GET /v1/status": {tag: "cluster", id: "getStatus", summary: "Get this node's status", answers: gives("The node and its replicas.", asJSON(nodeStatus{}))},
	"GET /v1/debug": {
		tag: "cluster", id: "getDebugBundle", summary: "Get this node's part of the debug bundle",
		answers: gives("Logs, metrics and profiles, without secrets or data.", content{"application/x-tar": rawBytes}),
		errors:  []string{pb.CodeNotFound},
	},
	"GET " + openAPIPath: {
		tag: "cluster", id: "getOpenAPI", summary: "Get this description", answers: gives("OpenAPI 3.1.", asJSON(object{"type": "object", "additionalProperties": true})),
	},
	"GET /metrics":          {tag: "cluster", id: "getMetrics", summary: "Get the metrics", answers: gives("For Prometheus.", content{"text/plain": aText})},
	"GET /healthz":          {tag: "cluster", id: "probeAlive", summary: "Does the node serve requests?", answers: gives("Yes.", content{"text/plain": aText})},
	"GET /readyz":           probe("probeReady", "Does everything on this node work?"),
	"GET /readyz/clients":   probe("probeClients", "May clients be sent to this node?"),
	"GET /readyz/restart":   probe("probeRestart", "Is this node back, so that a rolling restart may go on?"),
	"GET /readyz/terminate": probe("probeTerminate", "May this server be terminated?"),

	"GET /":                      internalRoute("getPage", "The live page", "text/html"),
	"GET /events":                internalRoute("followPage", "The changes of the live page", "text/event-stream"),
	"GET " + keysPath:            internalRoute("getKeysPage", "The live page's browser for keys", "text/html", "application/octet-stream"),
	"GET /page.css":              internalRoute("getPageStyle", "The live page's style sheet", "text/css"),
	"GET /page.js":               internalRoute("getPageScript", "The live page's script", "text/javascript"),
	"GET /debug/pprof/cmdline":   internalRoute("getCommandLine", "The node's command line", "text/plain"),
	"GET /debug/pprof/profile":   internalRoute("profileProcessor", "A profile of the processor", "application/octet-stream"),
	"GET /debug/pprof/trace":     internalRoute("traceRuntime", "A trace of Go's runtime", "application/octet-stream"),
	"GET /debug/pprof/{name...}": internalRoute("getProfile", "Another of Go's profiles", "application/octet-stream", "text/plain", "text/html"),
	"GET " + directPath: {
		tag: "internal", id: "upgradeConnection", summary: "The Go client's stream",
		answers: map[int]answer{http.StatusSwitchingProtocols: {about: "The connection now carries that client's own protocol."}},
	},
}

func probe(id, question string) operation {
	return operation{tag: "cluster", id: id, summary: question, answers: map[int]answer{
		http.StatusOK:                 {"Yes.", content{"text/plain": aText}},
		http.StatusServiceUnavailable: {"No, for the reasons in `missing`.", asJSON(notReady{})},
	}}
}

func internalRoute(id, summary string, media ...string) operation {
	c := content{}
	for _, m := range media {
		if c[m] = aText; m == "application/octet-stream" {
			c[m] = rawBytes
		}
	}
	return operation{tag: "internal", id: id, summary: summary, answers: gives(summary+".", c)}
}

var aSession = with(aText, "pattern", "^[0-9a-fA-F]{32}$")

// parameters has the variables of paths, and the parameters of queries. None has a default in its
// schema: clients would send it, and some parameters exclude others.
var parameters = map[string]parameter{
	"{group}":   {aText, "The group's name."},
	"{key}":     {aText, "The key. A slash in it may be encoded or not."},
	"{session}": {aSession, "The session's id: 128 random bits that you choose."},
	"{call}":    {aCount, "The number of the command that waits: `index` in the error `waiting`."},
	"{machine}": {aText, "The name of a deployed program, which begins with `deployed:`."},
	"{name}":    {aText, "The profile's name, such as `heap`."},

	"{consumer}": {aText, "The consumer's name."},
	"through":    {aText, "The id of the last event that is meant."},
	"turn":       {aCount, "`turn` of an earlier fetch. It fences a process that another has replaced."},

	"timeout":        {aDuration, "How long the request may take: 10s unless given, at most 10m."},
	"wait":           {aDuration, "How long to wait for a later answer, a lock, or a change after `index`: 30s unless given, at most 10m."},
	"no_forward":     {aFlag, "Answer `not_leader` with the leader's address, instead of forwarding the request."},
	"consistency":    {oneOf("linearizable", "leader", "stale"), "`linearizable` unless given. `leader` reads the leader's state without confirming that it still leads, and `stale` this node's."},
	"index":          {aCount, "Makes this a blocking query, which waits for a command after this one. Send the last answer's `Diarchy-Index`."},
	"changed":        {aFlag, "With `index`: wait until one of the keys that are read has changed."},
	"cas":            {aCount, "Only if the key has this revision, where 0 means that it does not exist. Otherwise `conflict`, with the revision as `index`."},
	"hold":           {oneOf("session", "lock", "try-lock"), "The key ends with the request's session. `lock` waits until it is free, and `try-lock` answers `conflict` instead."},
	"prefix":         {aText, "Selects the keys that begin with this."},
	"after":          {aText, "Continues the list after this key."},
	"limit":          {aCount, "The most items to return: 1,000 unless given, at most 10,000."},
	"path":           {aText, "A part of the state, as a JSON pointer such as `/items/apples`."},
	"keys_only":      {aFlag, "Leaves the values out."},
	"watch":          {aFlag, "Goes on with every later change."},
	"from":           {aText, "With `watch`: the last `position` that you have got, or `now` for future changes only."},
	"all":            {aFlag, "Selects all keys."},
	"topic":          {aText, "Selects one topic."},
	"ordered":        {aFlag, "The session's commands are executed in the order of their numbers."},
	"local":          {aFlag, "Only this node's replica."},
	"any_version":    {aFlag, "Also if a newer version of the machine wrote the backup, or one that cannot be compared with the group's."},
	"from_group":     {aText, "The group that the backup is of. A group with data needs this to take another group's backup."},
	"accept_loss":    {aFlag, "Also if the present state cannot be saved first."},
	"access":         {aFlag, "For the group `system`: whether to restore the access rules. Another cluster's backup with rules needs `true` or `false`."},
	"inherit_access": {aFlag, "For the group `system`: also create groups to which the access rules of destroyed ones will apply."},
	"dry_run":        {aFlag, "Changes nothing, and lists `obstacles`."},
	"node_id":        {aText, "Any node with another id answers not_found."},
	"seconds":        {aCount, "How long to profile."},
	"name[]":         {object{"type": "array", "items": aText}, "Only the metrics with these names."},
	"group":          {aText, "Shows this group."},
	"explain":        {aText, "Shows the runbook of this problem, alert or error code."},
	"filter":         {aText, "Chooses the groups of the list."},
	"page":           {aCount, "The page of the list."},
	"key":            {aText, "Shows this key."},
	"download":       {aText, "If present, returns the key's value as a file."},
	"v":              {aText, "The asset's version, for caches."},
	"debug":          {aCount, "Above 0, the profile is text."},
	"gc":             {aCount, "Above 0, garbage is collected first."},
}

var requestHeaders = map[string]parameter{
	headerSession:    {aSession, "An open session. A command that is sent again with the same `Diarchy-Seq` is not executed again."},
	headerSeq:        {aCount, "The command's number in its session, from 1."},
	headerAcked:      {aCount, "You have the answers to all of the session's commands below this number, so the group may forget them."},
	headerIndex:      {aCount, "From an earlier answer, with `Diarchy-History`. The request then sees at least that state."},
	headerHistory:    {anID, "From an earlier answer. If that history has ended, the error is `other_history`."},
	headerKey:        {aText, "1 to 255 bytes. A repeat of the request with the same key gets the first result, and is not executed again."},
	headerLastEvent:  {aText, "The id of the last server-sent event, after which the stream continues. It goes before `from` and `after`."},
	pb.ClusterHeader: {anID, "The cluster that is meant: `cluster` of /v1/health. A node of another one answers `other_cluster`."},
}

var answerHeaders = map[string]parameter{
	headerIndex:    {aCount, "The number of the command, or of the last command that a read includes."},
	headerHistory:  {anID, "The group's history, within which numbers count. A restore or a recovery begins a new one."},
	headerRepeated: {aFlag, "The command was executed before, and this is its first answer."},
	headerKeyed:    {aFlag, "The request's Idempotency-Key was honored. A cluster below feature level 8 ignores it."},
	headerAge:      {aDuration, "How long ago this replica last heard from its leader."},
	headerRevision: {aCount, "The number of the last command that wrote the key."},
	headerDropped:  {aCount, "How many events this request has dropped. It is missing if the leader's release does not count them."},
	headerExpires:  {aTime, "When the key expires."},
	"Location":     {aText, "The path of the call that waits."},
	"Retry-After":  {aCount, "Try again after so many seconds."},
}

// fields has the schemas of fields whose Go type says too little, by the struct's name and the name in JSON.
var fields = map[string]object{
	"errorBody.code":              explained(aText, "One of the errors in the table of this description, or a newer one."),
	"errorBody.happened":          explained(oneOf("no", "maybe", "yes"), "Whether the request took effect."),
	"errorBody.leader":            explained(aText, "The client address of the group's leader."),
	"errorBody.index":             explained(aCount, "A command's number or a key's revision, as the error's meaning says."),
	"listItem.key_base64":         explained(inBase64, "In place of `key`, if the key is not UTF-8."),
	"listItem.value":              inBase64,
	"listItem.expires":            aTime,
	"watchLine.change":            explained(oneOf("existing", "written", "deleted", "expired"), "Missing in a line that has only a position."),
	"eventLine.missing":           explained(aText, "Why the event has no data."),
	"failedGuard.if":              explained(aCount, "The condition's place in `if`, from 0."),
	"txnOperation.op":             oneOf("put", "append", "delete", "add", "get"),
	"txnOperation.ttl":            aDuration,
	"txnItem.text":                explained(aText, "The value as it is, in place of `value`."),
	"txnCondition.exists":         explained(aFlag, "A condition has a key, and one of `exists`, `revision`, `text` and `value`."),
	"DigestPoint.digest":          anyBits,
	"DigestReport.right":          anyBits,
	"Standing.digest":             anyBits,
	"StateStanding.disputed_hash": anyBits,
	"Era.id":                      anyBits,
	"EraStatus.id":                anyBits,
	"EraStatus.next":              anyBits,
}

// The bodies of requests. The types that decode them do not say which fields may be missing.
type (
	transaction struct {
		If   []txnCondition `json:"if,omitempty"`
		Then []txnOperation `json:"then,omitempty"`
		Else []txnOperation `json:"else,omitempty"`
	}
	txnItem struct {
		Key       string `json:"key,omitempty"`
		KeyBase64 []byte `json:"key_base64,omitempty"`
		Value     []byte `json:"value,omitempty"`
		Text      string `json:"text,omitempty"`
	}
	txnCondition struct {
		txnItem
		Exists   bool   `json:"exists,omitempty"`
		Revision uint64 `json:"revision,omitempty"`
	}
	txnOperation struct {
		Op string `json:"op"`
		txnItem
		TTL string `json:"ttl,omitempty"`
		By  int64  `json:"by,omitempty"`
	}
	engineChange struct {
		Engine     string            `json:"engine,omitempty"`
		Durability string            `json:"durability,omitempty"`
		Options    map[string]string `json:"options,omitempty"`
	}
)
