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
	spec := service.GroupSpec{
		Name: m.GetName(), Engine: m.GetEngine(), Machine: m.GetMachine(), Replicas: int(m.GetReplicas()),
		Durability: m.GetDurability(), Options: m.GetOptions(), Quota: m.GetQuota(), OnCrash: service.OnCrash(m.GetOnCrash()),
		ForRestore: m.GetForRestore(), InheritAccess: m.GetInheritAccess(),
		Limits: Limits(m.GetLimits()),
	}
	for _, n := range m.GetNodes() {
		spec.Nodes = append(spec.Nodes, engine.NodeID(n))
	}
	return spec
}

// Message returns a message with the given settings.
func Message(s service.GroupSpec) *pb.GroupSpec {
	m := &pb.GroupSpec{
		Name: s.Name, Engine: s.Engine, Machine: s.Machine, Replicas: int64(s.Replicas), Durability: s.Durability, Options: s.Options, Quota: s.Quota,
		OnCrash: string(s.OnCrash), ForRestore: s.ForRestore, InheritAccess: s.InheritAccess,
		Limits: LimitsMessage(s.Limits),
	}
	for _, n := range s.Nodes {
		m.Nodes = append(m.Nodes, string(n))
	}
	return m
}

// Limits returns the limits in a message, which may be nil.
func Limits(l *pb.Limits) service.Limits {
	return service.Limits{
		CommandBytes: int(l.GetCommandBytes()), ResultBytes: int(l.GetResultBytes()), Sessions: int(l.GetSessions()),
		SessionWindow: int(l.GetSessionWindow()), SessionResultBytes: int(l.GetSessionResultBytes()),
		CompareSeconds: int(l.GetCompareSeconds()), Keys: int(l.GetKeys()), KeySeconds: int(l.GetKeySeconds()),
		BacklogBytes: int(l.GetBacklogBytes()),
	}
}

// LimitsMessage returns a message with the given limits.
func LimitsMessage(l service.Limits) *pb.Limits {
	return &pb.Limits{
		CommandBytes: int64(l.CommandBytes), ResultBytes: int64(l.ResultBytes), Sessions: int64(l.Sessions),
		SessionWindow: int64(l.SessionWindow), SessionResultBytes: int64(l.SessionResultBytes),
		CompareSeconds: int64(l.CompareSeconds), Keys: int64(l.Keys), KeySeconds: int64(l.KeySeconds),
		BacklogBytes: int64(l.BacklogBytes),
	}
}

// Eras returns a group's spec and what the message has about its eras.
func Eras(m *pb.GroupInfo) *service.GroupInfo {
	era := service.Era{Number: int(m.GetEra()), Terms: engine.Term(m.GetTermBase())}
	g := &service.GroupInfo{GroupSpec: Spec(m.GetSpec()), Eras: service.Eras{Era: era, CalledOff: m.GetCalledOff()}}
	if w := m.GetSwitch(); w != nil {
		g.Switch = &service.Switch{To: service.Era{Number: int(w.Era), ID: w.Id, Terms: engine.Term(w.TermBase)}, Settings: Settings(w.To), Decided: w.Decided}
	}
	return g
}

// Settings returns the settings of an engine in a message, which may be nil.
func Settings(m *pb.EngineSettings) service.EngineSettings {
	return service.EngineSettings{Engine: m.GetEngine(), Durability: m.GetDurability(), Options: m.GetOptions()}
}

// SettingsMessage returns a message with the given settings of an engine.
func SettingsMessage(s service.EngineSettings) *pb.EngineSettings {
	return &pb.EngineSettings{Engine: s.Engine, Durability: s.Durability, Options: s.Options}
}
