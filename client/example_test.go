package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/typed"
)

// The program in docs/developing/go-client.md.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	c, err := client.New(client.Config{Addresses: []string{"10.0.0.1:7960", "10.0.0.2:7960", "10.0.0.3:7960"}})
	if err != nil {
		panic(err)
	}
	defer c.Close()
	if err := c.Connect(ctx); err != nil { // optional: reports a wrong setting at once
		panic(err)
	}
	orders := c.Group("orders")
	receipt, err := orders.Propose(ctx, []byte(`{"add":{"item":"apples","count":3}}`)) // executed once
	switch {
	case errors.Is(err, client.ErrRefused): // the state machine refused the command
	case client.HappenedOf(err) == client.No: // safe to retry
	}
	answer, err := orders.Query(ctx, []byte(`{"stock":{"item":"apples"}}`), client.ReadOptions{Consistency: client.Stale, After: receipt.Token})
	fmt.Println(string(answer.Value), err)
}

// Typed calls that read their own write from any replica.
func ExampleGroup_With() {
	const Add, Total = typed.Command[int, int]("add"), typed.Query[struct{}, int]("total") // from the state machine's package
	c, err := client.New(client.Config{Addresses: []string{"127.0.0.1:7960"}})
	if err != nil {
		panic(err)
	}
	defer c.Close()
	ctx, counter := context.Background(), c.Group("counter")

	var written client.Token
	if _, err := Add.Call(ctx, counter.With(client.CallOptions{Token: &written}), 3); err != nil {
		panic(err)
	}
	stale := counter.With(client.CallOptions{Read: client.ReadOptions{Consistency: client.Stale, After: written}})
	fmt.Println(Total.Call(ctx, stale, struct{}{}))
}
