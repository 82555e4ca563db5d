// Package peerpb defines the service between nodes: peer.proto, and the code generated
// from it. Clients do not use it.
//
// Audience: those who work on Diarchy. It is a part of the node, and programs do not need it.
package peerpb

//go:generate sh -c "cd ../.. && protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative framework/peerpb/peer.proto"
