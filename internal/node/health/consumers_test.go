package health

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestProblemsOfConsumers(t *testing.T) {
	for want, c := range map[string]service.ConsumerStatus{
		"":                    {Bytes: 69, Age: time.Minute},
		"consumer-lags":       {Bytes: 1, Age: time.Hour},
		"consumer-rewound":    {Bytes: 1, Age: time.Hour, Rewound: true},
		"backlog-nearly-full": {Bytes: 70},
		"backlog-full":        {Bytes: 90},
	} {
		c.Name = "reporting"
		e := examination{GroupStatus: &service.GroupStatus{Replicas: []service.ReplicaStatus{
			{Role: "leader", Consumers: []service.ConsumerStatus{{Name: "mail", Bytes: 10}, c}},
			{Role: "follower", Consumers: []service.ConsumerStatus{{Name: "mail", Bytes: 1000, Age: time.Hour}}},
		}}}
		e.Limits.BacklogBytes = 100
		e.checkConsumers()
		got := ""
		for _, p := range e.found {
			got += p.Name
			if (p.Severity == service.Critical) != (p.Name == "backlog-full") || p.NeedsEveryReplica() {
				t.Errorf("%s is %s", p.Name, p.Severity)
			}
			if !strings.Contains(p.Text, c.Name) {
				t.Errorf("%q does not name the consumer", p.Text)
			}
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestAdviceForARewoundConsumer(t *testing.T) {
	for want, needsRebuild := range map[string]bool{"Undo": false, "Rebuild": true} {
		// A skip has moved the position past the surviving event.
		c := service.ConsumerStatus{Rewound: true, Survived: service.EventID{Number: 1}, Position: service.EventID{Number: 2}, NeedsRebuild: needsRebuild}
		e := examination{GroupStatus: &service.GroupStatus{Replicas: []service.ReplicaStatus{{Role: "leader", Consumers: []service.ConsumerStatus{c}}}}}
		e.checkConsumers()
		if len(e.found) != 1 || !strings.Contains(e.found[0].Text, want) {
			t.Errorf("got %v, want the advice %q", e.found, want)
		}
	}
}

func TestLaggingConsumerNamesTheEventThatFailsAlone(t *testing.T) {
	for alone, want := range []bool{false, false, true} {
		c := service.ConsumerStatus{Age: time.Hour, Oldest: service.EventID{Number: 1}, DeliveredAlone: alone}
		e := examination{GroupStatus: &service.GroupStatus{Replicas: []service.ReplicaStatus{{Role: "leader", Consumers: []service.ConsumerStatus{c}}}}}
		e.checkConsumers()
		if len(e.found) != 1 || strings.Contains(e.found[0].Text, c.Oldest.String()) != want {
			t.Errorf("after %d deliveries: %v", alone, e.found)
		}
	}
}

func TestProblemsOfKeys(t *testing.T) {
	for percent, want := range map[int]string{79: "", 99: "warning near-key-limit", 100: "critical keys-full"} {
		e := examination{GroupStatus: &service.GroupStatus{Replicas: []service.ReplicaStatus{
			{Reachable: true, Role: "leader", Usage: service.Usage{Keys: percent, KeysPercent: percent}},
		}}}
		e.checkKeys()
		got := ""
		for _, p := range e.found {
			got += string(p.Severity) + " " + p.Name
			if p.NeedsEveryReplica() {
				t.Errorf("%s would keep nodes from being replaced", p.Name)
			}
		}
		if got != want {
			t.Errorf("at %d%%: %q, want %q", percent, got, want)
		}
	}
}
