package compare_test

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/planted"
)

func TestHeadline(t *testing.T) {
	noisy, once, steady := quiet, quiet, quiet
	noisy.Noise, noisy.Seed, noisy.Faults = 0.5, 5, nil
	once.Rounds, once.Faults = 1, nil
	steady.Clients, steady.Faults = nil, nil
	twins := []planted.Engine{planted.Two[0], planted.Two[0]}
	twins[1].Name = "twin"
	for name, c := range map[string]struct {
		engines []planted.Engine
		options planted.Options
		change  func(*compare.Result)
		want    string // * stands for any text
	}{
		"clear": {planted.Two, quiet, nil, "vsr did * times as much work as raft; when the leader was killed, writes stopped for 0.* s with vsr and 1.* s with raft."},
		"equal timeouts": {planted.Two, quiet, func(r *compare.Result) {
			for _, f := range r.Faults[:2] {
				r.Faults = append(r.Faults, compare.Fault{Engine: f.Engine, Name: "kill-leader" + compare.EqualTimeouts, Rounds: []compare.FaultRound{{FirstWriteS: 1}}})
			}
		}, "* writes stopped for 0.* s with vsr and 1.* s with raft (with equal timeouts: 1.0 s with *)."},
		"busy":  {planted.Two, quiet, func(r *compare.Result) { r.Host.Busy = 0.5 }, "On a machine that was busy with other work, vsr did *"},
		"level": {twins, quiet, nil, "* and * did the same amount of work; when*"},
		"noisy": {twins, noisy, nil, "* times as much work as *, but the rounds differ*"},
		"noisy at the top": {nil, planted.Options{}, func(r *compare.Result) {
			for name, rounds := range map[string][]float64{"vsr": {2400, 2470, 2540}, "raft": {900, 1540, 2600}, "stock": {490, 500, 510}} {
				l := compare.Load{Engine: name, Clients: 64}
				for _, rate := range rounds {
					l.Rounds = append(l.Rounds, compare.Round{PerSecond: rate})
				}
				r.Engines, r.Loads = append(r.Engines, compare.Engine{Name: name}), append(r.Loads, l)
			}
		}, "vsr did 4.9 times as much work as stock, and the rounds differ too much to rank it against raft."},
		"rejections": {planted.Two, once, func(r *compare.Result) {
			r.Work.ReadPercent = 80
			for _, l := range r.Loads {
				l.Rounds[0].Refused = l.Rounds[0].Done * 15 / 100
			}
		}, "*; the state machine rejected 75*"},
		"one round":  {planted.Two, once, nil, "vsr did * times as much work as raft, but one round proves little."},
		"rates":      {planted.Two, steady, nil, "vsr keeps up with 20,000 operations a second, raft with 5,000."},
		"one engine": {planted.Two[1:], once, nil, "vsr at 64 clients: * operations a second."},
		"lost": {planted.Two, quiet, func(r *compare.Result) { r.Loads[0].Rounds[0].Verdict.Lost = 1 },
			"raft gave its clients wrong answers or lost writes in this test*"},
		"nothing": {nil, planted.Options{}, nil, "This comparison has no figures*"},
	} {
		r := planted.Result(c.engines, c.options)
		if c.change != nil {
			c.change(r)
		}
		got := compare.Headline(r)
		rest, ok := got, true
		for _, part := range strings.Split(c.want, "*") {
			_, rest, ok = strings.Cut(rest, part)
			if !ok {
				t.Errorf("%s: %q, expected %q", name, got, c.want)
				break
			}
		}
	}
}
