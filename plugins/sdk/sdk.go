// Package sdk turns a program into a plugin. [Serve] serves a machine to the Diarchy
// node that started the process. You need it neither to write a machine (see package
// fsm) nor to test one (see fsm/fsmtest and plugins/plugintest).
//
// Read sdk.go first. attend.go ends the process when its host ends. debug.go serves
// under a debugger.
package sdk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/plugins/fsmpb"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

// Serve serves m to the node that started this process. A plugin's main function needs
// to do nothing else. Serve does not return: the process ends when the node closes the
// machine, and also when the node ends. If a person started the process, Serve explains
// how to use a plugin and exits with status 2. But with DIARCHY_DEBUG_SOCKET it waits for
// 'diarchy dev --attach': see docs/developing/debugging.md.
//
// Print nothing to standard output before you call Serve. Afterwards the node logs each
// line that the process prints to standard output or standard error. Lines in the JSON
// format of log/slog keep their level and attributes. A panic ends the process, and the
// node logs the stack.
//
// go-plugin ignores interrupt signals (Ctrl-C), so that the host can end the plugin in
// an orderly way.
func Serve(m fsm.Machine) {
	if os.Getenv(fsmpb.CookieKey) != fsmpb.CookieValue {
		if socket := os.Getenv(fsmpb.DebugSocketKey); socket != "" {
			fmt.Fprintf(os.Stderr, "%s: %v\n", fsmpb.DebugSocketKey, serveDebugged(m, socket))
			os.Exit(1)
		}
		printUsage(os.Stderr)
		os.Exit(2)
	}
	exitWithHost()
	outcome.Log.Store(slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	plugin.Serve(&plugin.ServeConfig{
		HandshakeConfig: plugin.HandshakeConfig{
			MagicCookieKey:   fsmpb.CookieKey,
			MagicCookieValue: fsmpb.CookieValue,
		},
		VersionedPlugins: map[int]plugin.PluginSet{
			fsmpb.ProtocolVersion: {fsmpb.PluginName: &served{machine: m, stdout: os.Stdout, stderr: os.Stderr}},
		},
		GRPCServer: func(options []grpc.ServerOption) *grpc.Server {
			return grpc.NewServer(append(options, wire.ServerOptions()...)...)
		},
		Logger: hclog.New(&hclog.LoggerOptions{Name: "go-plugin", Level: hclog.Warn, Output: os.Stderr, JSONFormat: true}),
	})
	os.Exit(0)
}

// served adapts the machine to go-plugin.
type served struct {
	plugin.NetRPCUnsupportedPlugin
	machine        fsm.Machine
	stdout, stderr *os.File
}

// GRPCServer implements plugin.GRPCPlugin.
func (s *served) GRPCServer(_ *plugin.GRPCBroker, server *grpc.Server) error {
	wire.Register(server, s.machine, wire.Events{
		// go-plugin has replaced standard output and standard error by its own pipes,
		// which lose the last lines of a crashing process. Restore the originals, which
		// the host reads directly.
		Opening:  func() { os.Stdout, os.Stderr = s.stdout, s.stderr },
		HostGone: exit,
		Copying:  memlimit.Confine,
		Lane:     listenLane(),
	})
	return nil
}

// listenLane listens for the lane, a separate connection that carries batches with less overhead
// than gRPC. The socket is in the directory that the host provides.
func listenLane() net.Listener {
	dir := os.Getenv(plugin.EnvUnixSocketDir)
	if dir == "" || runtime.GOOS == "windows" {
		return nil
	}
	l, err := net.Listen("unix", filepath.Join(dir, wire.LaneName))
	if err != nil {
		return nil // batches use gRPC instead
	}
	return l
}

// GRPCClient implements plugin.GRPCPlugin. A plugin never calls it.
func (s *served) GRPCClient(context.Context, *plugin.GRPCBroker, *grpc.ClientConn) (any, error) {
	return nil, errors.ErrUnsupported
}

const usageText = `This is a Diarchy plugin: a replicated state machine that a Diarchy node starts.
It does nothing when started by hand. To try it in a local cluster:

  diarchy dev --plugin %[1]s

To use it in your own cluster, add this to the configuration of every node that may run it:

  plugin %[2]q {
    path   = %[1]q
    sha256 = %[3]q
  }
  group %[2]q {
    machine = "plugin:%[2]s"
  }
`

func printUsage(w io.Writer) {
	path, sum := os.Args[0], "its SHA-256"
	if p, err := os.Executable(); err == nil {
		path = p
		if s, err := filehash.SHA256(p); err == nil {
			sum = s
		}
	}
	fmt.Fprintf(w, usageText, path, filepath.Base(path), sum)
}
