// Package fsmpb defines the plugin protocol: fsm.proto, the code generated from it, and
// some constants. Read fsm.proto first. docs/reference/plugin-protocol.md explains how to
// implement the protocol in another language.
//
// Audience: authors of libraries for plugins. To write a plugin in Go, use plugins/sdk.
//
// go-plugin starts a plugin with its own handshake (core protocol version 1, network unix,
// protocol grpc). The environment contains [CookieKey], and [ProtocolVersion] is among the
// versions offered. There are no certificates, because only the host's user can enter the
// directory of the socket. Standard input is a pipe to which the host writes nothing. It
// closes when the host ends, and the plugin must then exit. The host logs everything that the
// plugin prints on standard error, and on standard output after the handshake line.
//
// A plugin must accept messages of [RequestBytesMax]. The host accepts messages of
// [ReplyBytesMax], or more if configured so. A plugin that sends a longer message on
// Apply is killed.
package fsmpb

//go:generate sh -c "cd ../.. && protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative plugins/fsmpb/fsm.proto"
//go:generate sh -c "cd ../.. && protoc -Iplugins/fsmpb --python_out=examples/python-counter fsm.proto"

// The generated files come from protoc 3.21.12 (Debian: protobuf-compiler) and `go
// generate ./plugins/fsmpb`, with these programs on the PATH:
//
//	go install google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
//	go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2

// The handshake. The cookie only detects programs that are not plugins, so it is not secret.
const (
	ProtocolVersion = 1
	CookieKey       = "DIARCHY_PLUGIN"
	CookieValue     = "d1a7c4b9-replicated-state-machine"
	// PluginName is the name under which go-plugin dispenses the machine.
	PluginName = "machine"
)

// DebugSocketKey is the variable for a plugin that a person or a debugger starts. It has the path of a
// socket on which the plugin waits for a host, without a handshake. It has no effect beside CookieKey.
const DebugSocketKey = "DIARCHY_DEBUG_SOCKET"

const (
	// ChunkBytes is the largest size of a message that is part of a batch, a snapshot
	// or a restore. A message with a single larger entry, result or output may exceed it.
	ChunkBytes = 1 << 20

	// ResultBytesMax is the largest size of a result (value and error together) and of
	// an answer to a query. It is not configurable: a larger result becomes an
	// application error, which must be equal on all replicas.
	ResultBytesMax = 4 << 20

	// OutputsBytesMax limits what the host must hold at once: a single output, or the outputs of a result
	// that are sent ahead of an earlier result. It ends a plugin that sends more. Each output counts 64
	// bytes besides its topic, data and error. Outputs that follow the earlier results have no limit.
	OutputsBytesMax = 256 << 20

	// EntryBytesMax is the largest size of a command or query.
	EntryBytesMax = 64 << 20

	// ReplyBytesMax and RequestBytesMax are the largest sizes of whole messages, to the
	// host and to the plugin. They leave 64 KiB for the fields around the largest item.
	ReplyBytesMax   = ResultBytesMax + 64<<10
	RequestBytesMax = EntryBytesMax + 64<<10
)
