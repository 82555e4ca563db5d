package sdk

import (
	"fmt"
	"io/fs"
	"net"
	"os"

	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

// serveDebugged serves m to the host that attaches to a socket. Unlike go-plugin, it leaves the
// terminal and the signals to the person or the debugger that has started the process.
func serveDebugged(m fsm.Machine, socket string) error {
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == fs.ModeSocket {
		_ = os.Remove(socket) // left by a process that was killed
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer(wire.ServerOptions()...)
	wire.Register(server, m, wire.Events{HostGone: exit})
	fmt.Fprintf(os.Stderr, "the plugin waits for diarchy at %s\n", socket)
	return server.Serve(l)
}
