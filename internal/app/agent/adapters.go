package agent

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// pluginAdapter adapts the plugin host to the server's interface.
type pluginAdapter struct{ host *plugins.Host }

func (f *pluginAdapter) List(context.Context) ([]*pb.Plugin, error) {
	out := []*pb.Plugin{}
	for _, i := range f.host.List() {
		out = append(out, pluginOf(i))
	}
	return out, nil
}

func (f *pluginAdapter) Info(_ context.Context, name string) (*pb.Plugin, error) {
	for _, i := range f.host.List() {
		if i.Name == name || i.Name+"@"+i.Version == name {
			return pluginOf(i), nil
		}
	}
	return nil, engine.ErrInvalid.Because("this node has no plugin %q; 'diarchy plugin list' shows those it has", name)
}

func pluginOf(i plugins.Info) *pb.Plugin {
	p := &pb.Plugin{
		Name: i.Name, Path: i.Path, Sha256: i.SHA256, Version: i.Version, Problem: i.Problem,
		Protocols: []uint32{fsmpb.ProtocolVersion},
	}
	for _, r := range i.Running {
		process := &pb.PluginProcess{Group: r.Group, Pid: int64(r.PID), State: "starting", Since: r.Started.UnixNano()}
		if r.Machine != nil {
			process.State, process.Interpreter = "running", r.Machine.Process.Interpreter
		}
		p.Processes = append(p.Processes, process)
	}
	return p
}
