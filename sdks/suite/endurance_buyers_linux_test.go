package suite

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/endurance"
)

const (
	orderEvery = time.Second / 2
	// One order in soldOutEvery is for an item that the shop lacks.
	soldOutEvery = 10
)

// buyers know only the shop's web API. Each places one order, and all choose the same key.
type buyers struct {
	*chronicle
	addr     string
	violated func(string)
	last     atomic.Int64
	// pause stops new orders, and waits for the others.
	pause func()
}

func (b *buyers) resume() {
	var orders sync.WaitGroup
	stop := every(orderEvery, func(int) { orders.Go(func() { b.order() }) })
	b.pause = func() { stop(); orders.Wait() }
}

// rush keeps many orders in flight during an operation. It returns how many had to be repeated.
func (b *buyers) rush(operation func()) (repeated int64) {
	const inFlight = 16
	var (
		isOver  atomic.Bool
		repeats atomic.Int64
		orders  sync.WaitGroup
	)
	for range inFlight {
		orders.Go(func() {
			for !isOver.Load() {
				if b.order().Attempts > 1 {
					repeats.Add(1)
				}
			}
		})
	}
	end := func() { isOver.Store(true); orders.Wait() }
	defer end()
	operation()
	end()
	return repeats.Load()
}

// awaitOrders returns when the shop is serving again.
func (b *buyers) awaitOrders() {
	for range 5 {
		b.order()
	}
}

func (b *buyers) order() endurance.Order {
	n := b.last.Add(1)
	body, want := tea(1), http.StatusCreated
	if n%soldOutEvery == 0 {
		body, want = `{"item": "cake", "quantity": 1}`, http.StatusConflict
	}
	o := b.insist(fmt.Sprint("buyer-", n), body, want)
	b.record(func(h *endurance.History) { h.Orders = append(h.Orders, o) })
	return o
}

// insist repeats an order until it has a final response.
func (b *buyers) insist(buyer, body string, wantStatus int) endurance.Order {
	begin := b.now()
	for attempts := 1; ; attempts++ {
		r, err := b.attempt(buyer, body)
		o := endurance.Order{Span: b.since(begin), Buyer: buyer, Attempts: attempts, ID: r.ID}
		if (err != nil || r.Status == http.StatusServiceUnavailable) && o.End-begin < endurance.RecoverWithin {
			time.Sleep(time.Second)
			continue
		}
		if r.Status != wantStatus {
			b.violated(fmt.Sprintf("%v: got %+v (%v), want the status %d", o, r, err, wantStatus))
		}
		return o
	}
}

// attempt records what the API's client has got from the cluster, so that the rules for clients apply to it too.
func (b *buyers) attempt(buyer, body string) (receipt, error) {
	begin := b.now()
	r, err := postOrder(b.addr, buyer, "first", body)
	if err != nil {
		return r, err
	}
	b.record(func(h *endurance.History) {
		request := endurance.Request{Span: b.since(begin), Client: "the shop's API", Group: "shop"}
		if r.Status == http.StatusServiceUnavailable {
			request.Code, request.Happened, request.Message = r.Code, "maybe", "see api.out"
		}
		h.Requests = append(h.Requests, request)
	})
	return r, nil
}

// repeatOrders sends the latest promised orders again, as after a lost response.
func (b *buyers) repeatOrders() {
	orders := b.history().Orders
	for _, first := range orders[max(0, len(orders)-20):] {
		if first.ID == 0 {
			continue
		}
		if again := b.insist(first.Buyer, tea(1), http.StatusCreated); again.ID != first.ID {
			b.violated(fmt.Sprintf("%v: a repeat got the id %d", first, again.ID))
			return
		}
	}
}
