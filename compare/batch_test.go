package compare

import (
	"strings"
	"testing"
)

// TestBatches shows which measurements share a cluster. A "+" marks the support for injected faults, and a "=" equal timeouts.
func TestBatches(t *testing.T) {
	loads, standby := []Offered{{Clients: 1}}, layoutOf("a=1 b=1 c=1 s=1*", "")
	for want, c := range map[string]Config{
		"loads transfer recoveries":             {Loads: loads, Faults: []string{"transfer"}, Recovery: true},
		"loads; + cut-leader recoveries":        {Loads: loads, Faults: []string{"cut-leader"}, Recovery: true},
		"+ loads cut-leader":                    {Loads: loads, Faults: []string{"cut-leader"}, Work: Work{RTTus: 1}},
		"+ slow-disk; + narrow-leader":          {Faults: []string{"narrow-leader", "slow-disk"}},
		"loads; + flap-leader; + = flap-leader": {Loads: loads, Faults: []string{"flap-leader"}, EqualTimeouts: true},
		"+ loads a b c s; + = a b c":            {Faults: []string{loseSite}, EqualTimeouts: true, Work: Work{Layout: standby}},
	} {
		c.Contestants = []Contestant{{timeouts: "short"}, {timeouts: "long"}}
		var all []string
		for _, b := range c.batches(c.Contestants[0]) {
			var words []string
			add := func(word string, is bool) {
				if is {
					words = append(words, word)
				}
			}
			add("+", b.work.injectable)
			add("=", b.work.equalTimeouts)
			add("loads", b.loads)
			for _, t := range b.trials {
				words = append(words, strings.TrimPrefix(t.name(), "lose-site "))
			}
			add("recoveries", b.recoveries)
			all = append(all, strings.Join(words, " "))
		}
		if got := strings.Join(all, "; "); got != want {
			t.Errorf("%q, expected %q", got, want)
		}
	}
}
