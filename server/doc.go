// Package server is a node's client port. On one port it serves clients (gRPC,
// gRPC-Web, JSON and plain HTTP) and operators (health, metrics, profiles and a status
// page, see package page). docs/reference/http-api.md describes the API.
//
// Audience: programs that embed a node and serve it to clients. 'diarchy agent' does so itself.
//
// The server makes no decisions about groups: every request becomes a call of
// service.Service. The package imports no engine, plugin host,
// gossip library or client. For gossip and plugins it uses the interfaces in config.go.
//
// Read config.go first, then server.go (the port and its limits), routes.go (routes and
// the permissions they need), rpc.go (the gRPC service) and batch.go (the data path).
// access.go decides who may send which request, and testdata/access.txt shows the outcome. budget.go keeps
// requests and answers within memory (docs/reference/limits.md). watch_source.go says how watches go on, or end,
// and watch_feed.go how those of the same keys share their reads.
package server
