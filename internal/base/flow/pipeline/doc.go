// Package pipeline carries many requests over one stream at a time, and matches their answers by id.
// The Go client, the forwarding between nodes and the queries to a plugin all use it.
//
// It knows neither connections nor encodings. The owner of a [Mux] supplies a function that sends one
// message, and a goroutine that receives answers. The Mux guarantees:
//
//   - Each accepted request gets exactly one result: its answer, or an error.
//   - Requests are sent in the order in which they were accepted, each at most once. Those that wait
//     at the same time can share a message. Answers may come in any order, and after any time.
//   - A request that fails before it is sent is never sent: it did not happen. A request that fails
//     later may have happened. So every failure has two errors ([Errors]).
//   - The requests without a result are limited in number and in bytes.
//   - A caller gets its result when its context ends, even if the other side reads nothing.
//   - After a request has its result, the Mux does not touch it or keep it.
//   - Callers get their results outside the lock, so a callback may send the next request.
//
// Read mux.go first, then callers.go, stream.go and sender.go.
package pipeline
