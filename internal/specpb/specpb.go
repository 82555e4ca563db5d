// Package specpb converts the settings of groups between the service's type and the client
// protocol's message, for servers and for programs that use the client.
package specpb

import (
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Spec returns the settings in a message, which may be nil.
func Spec(m *pb.GroupSpec) service.GroupSpec {
	l := m.GetLimits()
	spec := service.GroupSpec{
		Name: m.GetName(), Engine: m.GetEngine(), Machine: m.GetMachine(), Replicas: int(m.GetReplicas()),
		Durability: m.GetDurability(), Options: m.GetOptions(), Quota: m.GetQuota(),
		Limits: service.Limits{
			CommandBytes: int(l.GetCommandBytes()), ResultBytes: int(l.GetResultBytes()), Sessions: int(l.GetSessions()),
			SessionWindow: int(l.GetSessionWindow()), SessionResultBytes: int(l.GetSessionResultBytes()),
			CompareSeconds: int(l.GetCompareSeconds()),
		},
	}
	for _, n := range m.GetNodes() {
		spec.Nodes = append(spec.Nodes, engine.NodeID(n))
	}
	return spec
}

// Message returns a message with the given settings.
func Message(s service.GroupSpec) *pb.GroupSpec {
	l := s.Limits
	m := &pb.GroupSpec{
		Name: s.Name, Engine: s.Engine, Machine: s.Machine, Replicas: int64(s.Replicas), Durability: s.Durability, Options: s.Options, Quota: s.Quota,
		Limits: &pb.Limits{
			CommandBytes: int64(l.CommandBytes), ResultBytes: int64(l.ResultBytes), Sessions: int64(l.Sessions),
			SessionWindow: int64(l.SessionWindow), SessionResultBytes: int64(l.SessionResultBytes), CompareSeconds: int64(l.CompareSeconds),
		},
	}
	for _, n := range s.Nodes {
		m.Nodes = append(m.Nodes, string(n))
	}
	return m
}
