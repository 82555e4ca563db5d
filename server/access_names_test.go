package server

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

func TestWhoMayConsume(t *testing.T) {
	for name, c := range map[string]struct {
		who  sender
		want bool
	}{
		"all consumers":   {withRule(service.MayConsume, "orders", ""), true},
		"this consumer":   {withRule(service.MayConsume, "ord*", "audit,mail"), true},
		"write":           {withRule(service.MayWrite, "orders", ""), true},
		"admin":           {withRule(service.MayAdmin, "*", ""), true},
		"token file":      {sender{caller: &caller{all: admin}, most: admin}, true},
		"other consumers": {withRule(service.MayConsume, "orders", "mai,mail2"), false},
		"another group":   {withRule(service.MayConsume, "stock", ""), false},
		"read":            {withRule(service.MayRead, "*", ""), false},
		"write some keys": {withRule(service.MayWrite, "orders", "mail"), false},
		"a command":       {withRule(service.MayCommand, "orders", "mail"), false},
		"read-only file":  {sender{caller: &caller{all: reader}, most: admin}, false},
		"browser":         {sender{caller: &caller{all: admin}, most: reader}, false},
		"nobody":          {sender{}, false},
	} {
		if err := c.who.checkConsumer("orders", "mail"); (err == nil) != c.want {
			t.Errorf("%s: %v, want allowed %v", name, err, c.want)
		}
	}
	who := withRule(service.MayConsume, "orders", "mail")
	if !who.mayLocate("orders") || who.mayLocate("stock") {
		t.Error("a consumer must find the nodes of its group, and of no other")
	}
	if who.checkConsumer("orders", "") == nil {
		t.Error("a rule for one consumer allows a request that names none")
	}
}

// reportedMachines is a node whose own replica is the first.
type reportedMachines struct {
	*servertest.Node
	machines []service.MachineStatus
}

func (n reportedMachines) LocalStatus(string) (service.ReplicaStatus, error) {
	return service.ReplicaStatus{Machine: n.machines[0]}, nil
}

func (n reportedMachines) GroupStatus(context.Context, string) (st service.GroupStatus, _ error) {
	for _, m := range n.machines {
		st.Replicas = append(st.Replicas, service.ReplicaStatus{Machine: m})
	}
	return st, nil
}

func TestNamesOfARule(t *testing.T) {
	who := withRule(service.MayCommand, "orders", "buy,cancel")
	who.rules = append(who.rules,
		service.AccessRule{Right: service.MayQuery, Groups: "orders", Keys: "price"},
		service.AccessRule{Right: service.MayCommand, Groups: "stock", Keys: "refund"},
		service.AccessRule{Right: service.MayRead, Groups: "orders", Keys: "a/"})
	type machines = []service.MachineStatus
	typed := service.MachineStatus{Name: "shop", State: "running", TypedCalls: true, UpgradedAt: 5}
	raw := service.MachineStatus{Name: "shop", State: "running", UpgradedAt: 9}
	replaying := service.MachineStatus{Name: "shop", State: "replaying"}
	keys := service.MachineStatus{Name: kv.Name, State: "running"}
	for _, c := range []struct {
		machines machines
		p        permission
		request  string
		want     error
	}{
		{machines{typed}, writer, `{"buy":{}}`, nil},
		{machines{typed}, writer, `{"cancel":7}`, nil},
		{machines{typed}, reader, `{"price":{}}`, nil},
		{machines{typed}, writer, `{"refund":{}}`, engine.ErrDenied},
		{machines{typed}, writer, `{"buyback":{}}`, engine.ErrDenied},
		{machines{typed}, writer, `{"buy,cancel":{}}`, engine.ErrDenied},
		{machines{typed}, writer, `{"price":{}}`, engine.ErrDenied},
		{machines{typed}, reader, `{"buy":{}}`, engine.ErrDenied},
		{machines{typed}, reader, `{"a/":{}}`, engine.ErrDenied},
		{machines{typed}, writer, `{"buy":{},"refund":{}}`, engine.ErrInvalid},
		{machines{raw}, writer, `{"buy":{}}`, engine.ErrDenied},
		{machines{{}}, writer, `{"buy":{}}`, engine.ErrMachineDown},
		{machines{replaying}, writer, `{"buy":{}}`, engine.ErrMachineDown},
		{machines{replaying, typed, {}}, writer, `{"buy":{}}`, nil},
		{machines{{}, raw, typed}, writer, `{"buy":{}}`, engine.ErrDenied},
		{machines{keys}, reader, string(kv.GetQuery("a/1")), nil},
		{machines{keys}, reader, string(kv.GetQuery("price")), engine.ErrDenied},
		{machines{keys}, writer, string(kv.Put("buy,cancel", nil, 0)), engine.ErrDenied},
		{machines{keys}, writer, string(kv.Txn{If: []kv.Guard{kv.Exists("a/1")}}.Command()), engine.ErrDenied},
	} {
		s := newServer(t, Config{Service: reportedMachines{servertest.New(t, 1).Node(0), c.machines}})
		if err := s.checkData(t.Context(), who, c.p, "orders", []byte(c.request)); !errors.Is(err, c.want) {
			t.Errorf("%q on %+v: %v, want %v", c.request, c.machines, err, c.want)
		}
	}
}
