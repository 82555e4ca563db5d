// Package router takes a request to the replica that can serve it: on this node or another, usually the group's
// leader. It also decides when a request is retried. Package inbound is the receiving end.
//
//	lookup.go       finds a group by name or id
//	router.go       finds its leader
//	dispatch.go     sends requests there; read this first
//	retry.go        the rule for retries
//	any_replica.go  requests that any replica can serve
package router
