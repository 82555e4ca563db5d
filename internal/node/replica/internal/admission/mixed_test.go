package admission

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var cheap = load{client: 1, cost: ms / 10, timeout: 2 * time.Second}

func busy(t *testing.T) *model { return commandModel(t, 20*ms, 5*ms) }

// repeat calls a function again and again, until the result is called.
func repeat(pause time.Duration, f func()) (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(pause):
				f()
			}
		}
	})
	return func() { close(stopped); running.Wait() }
}

func TestCheapRequestsPassBesideOneSlowCaller_extended(t *testing.T) {
	as := func(client uint64) func(*model, time.Duration) int {
		return func(m *model, cost time.Duration) int {
			return m.offer(load{client: client, cost: cost, timeout: 10 * time.Second}, 1, 0)().ok
		}
	}
	for name, c := range map[string]struct {
		model func(*testing.T) *model
		slow  func(*model, time.Duration) (ok int)
	}{
		"commands":                    {near, as(2)},
		"commands of the same client": {near, as(cheap.client)},
		"commands beside uneven queries": {near, func(m *model, cost time.Duration) int {
			m.occupy(cost / time.Duration(1+time.Now().UnixMilli()%3))
			return 1
		}},
		"commands on a busy host":       {busy, as(2)},
		"beside queries on a busy host": {busy, func(m *model, cost time.Duration) int { m.occupy(cost); return 1 }},
		"queries":                       {serial, as(2)},
		"commands beside queries":       {near, func(m *model, cost time.Duration) int { m.occupy(cost); return 1 }},
	} {
		for _, cost := range []time.Duration{200 * ms, 500 * ms} {
			for pause, others := range map[time.Duration]uint64{ms: 0, 3 * ms: 20, 5 * ms: 10_000, 7 * ms: 0, 500 * ms: 2} {
				cheap := cheap
				cheap.others = others
				t.Run(fmt.Sprint(name, "/", cost, "/", pause), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						m, slow := c.model(t), 0
						m.offer(cheap, 100, time.Second)
						stop := repeat(pause, func() { slow += c.slow(m, cost) })
						o := m.offer(cheap, 1500, 15*time.Second)()
						stop()
						if o.ok < 1470 || slow < int(10*time.Second/(cost+pause)) {
							t.Errorf("%+v, and %d slow requests", o, slow)
						}
					})
				})
			}
		}
	}
}

func TestClientsShareTheMachinesTime(t *testing.T) {
	const length = 20 * time.Second
	for name, model := range map[string]func(*testing.T) *model{"commands": near, "queries": serial} {
		for _, share := range []float64{0.2, 1} { // of the machine's time, that the client with the cheap requests asks for
			t.Run(fmt.Sprint(name, "/", share), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := model(t)
					light, heavy := load{client: 1, cost: 5 * ms, timeout: 2 * time.Second}, load{client: 2, cost: 200 * ms, timeout: 2 * time.Second}
					done := make(chan outcomes)
					go func() { done <- m.offer(heavy, int(3*length/heavy.cost), length)() }()
					l := m.offer(light, int(share*float64(length/light.cost)), length)()
					h := <-done
					used := func(o outcomes, of load) float64 { return float64(o.ok) * float64(of.cost) / float64(length) }
					t.Logf("%+v %+v", l, h)
					if fair := min(share, 0.5); used(l, light) < fair*0.7 || used(h, heavy) < (1-fair)*0.7 {
						t.Errorf("the light client got %.2f of the time, and the heavy one %.2f", used(l, light), used(h, heavy))
					}
				})
			})
		}
	}
}
