package typed_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

const (
	Buy     = typed.Command[Order, string]("buy")
	Owner   = typed.Query[int, string]("owner")
	ErrSold = typed.Refusal("already sold")
	ErrFree = typed.Refusal("not sold")
)

type Order struct {
	Seat  int    `json:"seat"`
	Buyer string `json:"buyer"`
}

type Seats struct {
	Sold map[int]string `json:"sold"`
}

func (s *Seats) buy(c *typed.Context, o Order) (string, error) {
	if _, sold := s.Sold[o.Seat]; sold {
		return "", fmt.Errorf("%w: seat %d", ErrSold, o.Seat)
	}
	s.Sold[o.Seat] = o.Buyer
	c.Emit("sold", o.Seat)
	return fmt.Sprintf("seat %d is yours", o.Seat), nil
}

func (s *Seats) owner(_ *typed.Context, seat int) (string, error) {
	buyer, sold := s.Sold[seat]
	if !sold {
		return "", ErrFree
	}
	return buyer, nil
}

// NewSeats returns the state machine, for sdk.Serve, an embedded node or a test.
func NewSeats() fsm.Machine {
	return typed.New(typed.Config[Seats]{Name: "seats"},
		typed.OnCommand(Buy, (*Seats).buy),
		typed.OnQuery(Owner, (*Seats).owner),
	)
}

// A complete state machine, and a client of a cluster that runs it.
func Example() {
	c, err := client.New(client.Config{Addresses: []string{"127.0.0.1:7960"}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, seats := context.Background(), c.Group("seats")

	ticket, err := Buy.Call(ctx, seats, Order{Seat: 12, Buyer: "ann"})
	if errors.Is(err, ErrSold) {
		fmt.Println(Owner.Call(ctx, seats, 12))
		return
	}
	fmt.Println(ticket, err)
}
