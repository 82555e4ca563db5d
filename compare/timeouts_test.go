package compare

import (
	"slices"
	"strings"
	"testing"
)

// TestEqualTimeouts: a longer election timeout means a longer outage, whatever the
// engine. So if the engines' own timeouts differ, each fault that causes an election is repeated
// with equal timeouts.
func TestEqualTimeouts(t *testing.T) {
	slow, quick := map[string]string{"election": "1s"}, map[string]string{"suspect_after": "100ms"}
	raft := Agents{Name: "raft", Driver: "raft", Timeouts: slow}.Contestant()
	wal := Agents{Name: "raft:wal", Driver: "raft", Options: map[string]string{"log_store": "wal"}, Timeouts: slow}.Contestant()
	vsr := InProcess{Name: "vsr", Timeouts: quick}.Contestant()
	mine := InProcess{Name: "mine"}.Contestant()
	chosen := Agents{Name: "chosen", Driver: "raft", Options: map[string]string{"election": "200ms"}, Timeouts: slow}.Contestant()
	for _, c := range []struct {
		name  string
		all   []Contestant
		again []string // the engines for which the fault is repeated
	}{
		{"different", []Contestant{raft, vsr}, []string{"raft", "vsr"}},
		{"not known", []Contestant{raft, mine}, []string{"raft", "mine"}},
		{"the same", []Contestant{raft, wal}, nil},
		{"chosen by the user", []Contestant{raft, chosen}, nil},
		{"chosen for one", []Contestant{raft, chosen, vsr}, []string{"raft", "vsr"}},
	} {
		var again []string
		config := Config{Contestants: c.all, Faults: []string{"transfer", "kill-leader"}, EqualTimeouts: true}
		for _, x := range c.all {
			if faults := config.againWithEqualTimeouts(x); len(faults) > 0 {
				again = append(again, x.Name)
				if !slices.Equal(faults, []string{"kill-leader"}) {
					t.Errorf("%s: %v are repeated for %s", c.name, faults, x.Name)
				}
			}
		}
		if !slices.Equal(again, c.again) {
			t.Errorf("%s: the fault is repeated for %v, expected %v", c.name, again, c.again)
		}
	}
	if got := chosen.Settings["election"]; got != "200ms" {
		t.Errorf("the settings show an election timeout of %s", got)
	}
}

// TestTitlesSayWhichTimeouts: a title mentions the timeouts only if the fault was
// injected twice, with the engines' own timeouts and with equal ones.
func TestTitlesSayWhichTimeouts(t *testing.T) {
	r := &Result{Faults: []Fault{{Engine: "vsr", Name: "kill-leader"}, {Engine: "vsr", Name: "kill-leader" + EqualTimeouts}, {Engine: "vsr", Name: "transfer"}}}
	for name, want := range map[string]string{
		"kill-leader": "own timeouts", "kill-leader" + EqualTimeouts: "equal timeouts (500 ms)", "transfer": "transfer",
	} {
		if got := r.Title(name); !strings.Contains(got, want) {
			t.Errorf("the title of %s is %q", name, got)
		}
	}
}

func TestUnfitMachines(t *testing.T) {
	for _, c := range []struct {
		host Host
		want string
	}{
		{Host{Busy: 0.02, Filesystem: "ext4"}, ""},
		{Host{Busy: 0.7, Filesystem: "ext4"}, "too busy to measure on: other programs use 70 %"},
		{Host{Filesystem: "tmpfs"}, "in memory"},
	} {
		if got := strings.Join(hostProblems(c.host, Work{}), "; "); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: %q, expected %q", c.host, got, c.want)
		}
	}
}
