package health

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestStragglersGetAGracePeriod(t *testing.T) {
	starts := func(isNew bool, m service.MachineStatus) func(_, c *Report) {
		return func(_, c *Report) { c.New, c.Status.Machine = isNew, m }
	}
	silent := func(neverHeard bool) func(leader, c *Report) {
		return func(leader, c *Report) {
			c.New, leader.Followers["c"] = true, Follower{New: neverHeard, Silence: time.Hour}
		}
	}
	switches := func(since time.Duration) func(leader, c *Report) {
		return func(leader, _ *Report) { leader.SwitchFor, leader.Status.Era.Number = since, 1 }
	}
	starting := service.MachineStatus{State: "starting"}
	for i, x := range []struct {
		picture string
		edit    func(leader, c *Report)
		want    string
	}{
		{"Lff", starts(true, starting), "forming"},
		{"Lff", starts(true, service.MachineStatus{State: "replaying"}), "forming"},
		{"Lff", starts(false, starting), "machine-down"},
		{"Lff", starts(true, service.MachineStatus{State: "starting", Restarts: 1}), "machine-down"},
		{"Lxf", starts(true, starting), "stopped forming"},
		{"Lff", silent(true), "forming"},
		{"Lff", silent(false), "cut-off"},
		{"Lff", switches(time.Second), "switching switching"},
		{"Lff", switches(switchGrace), "behind behind"},
		{"Lff", switches(0), "behind behind"},
		{"Lfb", switches(time.Second), "behind switching"},
	} {
		s, rs := state(3), reports(x.picture)
		leader, c := rs["a"], rs["c"]
		leader.Status.Number = 5
		x.edit(&leader, &c)
		rs["a"], rs["c"] = leader, c
		h := Group(s, &s.Groups[0], rs).Health
		var names []string
		for _, p := range h.Problems {
			names = append(names, p.Name)
		}
		if strings.Join(names, " ") != x.want || h.Survives != 0 {
			t.Errorf("case %d: got %q, want %q; survives %d", i, names, x.want, h.Survives)
		}
	}
}

func TestNewGroupThatSwitchesIsNotCalledNew(t *testing.T) {
	s, rs := state(3), reports("fff")
	s.Groups[0].Switch = &service.Switch{}
	for id, r := range rs {
		r.New, r.Status.Number = true, 0
		rs[id] = r
	}
	if got := Group(s, &s.Groups[0], rs).Health.Problems; len(got) != 1 || got[0].Name != "switching" {
		t.Errorf("%+v", got)
	}
}
