package diarchy_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/server"
)

// Package server makes the groups of this program available to other programs: through the Go
// client, 'diarchy propose', gRPC, HTTP and a browser.
func ExampleNode_Framework() {
	dir, err := os.MkdirTemp("", "ledger")
	if err == nil {
		err = errors.Join(serve(context.Background(), dir), os.RemoveAll(dir))
	}
	if err != nil {
		fmt.Println(err)
	}
	// Output: -10
}

func serve(ctx context.Context, dir string) error {
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: "a", Dir: dir, Gossip: "127.0.0.1:0", Machines: map[string]fsm.Factory{"ledger": newLedger},
	})
	if err != nil {
		return err
	}
	defer node.Close()
	if _, err := node.OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger", Engine: "vsr"}); err != nil {
		return err
	}
	s, err := server.New(server.Config{Service: node.Framework()})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go s.Serve(l)
	defer s.Close(ctx)

	c, err := client.New(client.Config{Addresses: []string{l.Addr().String()}})
	if err != nil {
		return err
	}
	defer c.Close()
	left, err := Pay.Call(ctx, c.Group("ledger"), Transfer{From: "bank", To: "ann", Amount: 10})
	fmt.Println(left)
	return err
}
