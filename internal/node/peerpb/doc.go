// Package peerpb defines the service between nodes: peer.proto, and the code generated
// from it. Clients do not use it.
package peerpb

//go:generate sh -c "cd ../../.. && protoc --go_out=. --go_opt=paths=source_relative --go-grpc_out=. --go-grpc_opt=paths=source_relative internal/node/peerpb/peer.proto"
