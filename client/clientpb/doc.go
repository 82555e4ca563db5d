// Package clientpb is the protocol between a node and its clients. It contains the
// service definition (diarchy.proto), the code generated from it, and the table of
// errors (errors.go). Server, client, command line and docs/reference/errors.md all use that one
// table.
//
// Audience: programs that use the administrative calls of package client, and authors of other clients.
//
// The package has no behaviour. Read diarchy.proto first, then errors.go.
package clientpb

//go:generate protoc --proto_path=. --go_out=. --go_opt=paths=source_relative --connect-go_out=. --connect-go_opt=paths=source_relative,package_suffix,simple diarchy.proto
