package limits

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

const (
	// The kernel ends an agent that takes more than dataKiB. It knows of memoryLimit, by GOMEMLIMIT.
	dataKiB     = 700_000
	memoryLimit = 550 << 20
)

const agentConfig = `name = "n1"
data_dir = "data"
gossip {
  bind = %q
  bootstrap_expect = 1
  timing = "local"
}
peer { bind = %q }
client {
  bind = %q
  token_file = "token"
}
timing { heartbeat = "100ms" }
group "kv" {
  engine = "vsr"
  machine = "builtin:kv"
  replicas = 1
}
`

// agent is a process of 'diarchy agent' that is a cluster by itself, with the group "kv".
type agent struct {
	*port
	program, dir string
	stop         func()
	ended        chan struct{}
}

// template is what agents start from. With a copy of a cluster that has formed, they start sooner.
type template struct{ program, dir string }

// newTemplate returns the zero value where agents cannot run.
func newTemplate(t *testing.T) template {
	if runtime.GOOS != "linux" {
		return template{}
	}
	empty := template{filepath.Join(t.TempDir(), "diarchy"), t.TempDir()}
	if err := program.Diarchy(empty.program); err != nil {
		t.Fatal(err)
	}
	a := startAgent(t, empty)
	a.stop()
	return template{a.program, a.dir}
}

var ports = struct {
	sync.Mutex
	taken map[int]bool
}{taken: map[int]bool{}}

func freeAddress(t *testing.T) string {
	ports.Lock()
	defer ports.Unlock()
	n, err := dev.Port(0, ports.taken)
	if err != nil {
		t.Fatal(err)
	}
	return dev.Loopback(n)
}

func startAgent(t *testing.T, from template) *agent {
	if from.program == "" {
		t.Skip("only Linux enforces 'ulimit -d'")
	}
	a := &agent{program: from.program, dir: t.TempDir(), port: newPort(t, freeAddress(t), new(net.Dialer).DialContext)}
	if out, err := exec.Command("cp", "-a", from.dir+"/.", a.dir).CombinedOutput(); err != nil {
		t.Fatalf("copy the template: %v: %s", err, out)
	}
	for name, text := range map[string]string{"node.hcl": fmt.Sprintf(agentConfig, freeAddress(t), freeAddress(t), a.addr), "token": adminToken} {
		if err := os.WriteFile(filepath.Join(a.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if log, _ := os.ReadFile(filepath.Join(a.dir, "log")); t.Failed() {
			t.Logf("the agent's log begins:\n%.6000s", log)
		}
	})
	a.start("")
	return a
}

// start runs the process, after further options for 'ulimit'. GOMAXPROCS is fixed because the stacks of
// threads count for the limit.
func (a *agent) start(ulimit string) {
	script := fmt.Sprintf(`ulimit -d %d && %s exec "$0" agent -c node.hcl --parent-pipe >log 2>&1`, dataKiB, ulimit)
	ctx, kill := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, "sh", "-c", script, a.program)
	cmd.Dir, cmd.Env = a.dir, append(dev.PlainEnvironment(), fmt.Sprint("GOMEMLIMIT=", memoryLimit), "GOMAXPROCS=4")
	_, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // checkServes reports an early end
		close(ended)
	}()
	a.ended, a.stop = ended, func() { kill(); <-ended }
	a.t.Cleanup(a.stop)
	if err != nil {
		a.t.Fatal(err)
	}
	a.checkServes()
}

// checkServes checks that the process lives, and serves a small write and read.
func (a *agent) checkServes() {
	a.t.Helper()
	eventually.NoError(a.t, "a small write and read", func() error {
		select {
		case <-a.ended:
			a.t.Fatal("the agent has died")
		default:
		}
		if err := a.put("small", []byte("value")); err != nil {
			return err
		}
		value, err := a.http("GET", keys+"/small", nil)
		if err == nil && string(value) != "value" {
			a.t.Fatalf("read %q", value)
		}
		return err
	})
}

// create creates a group like "kv", with changes.
func (a *agent) create(name string, change func(*pb.GroupSpec)) error {
	spec := &pb.GroupSpec{Name: name, Engine: "vsr", Replicas: 1}
	if change != nil {
		change(spec)
	}
	return patiently(func() error {
		return fromGRPC(errorOf(a.grpc().CreateGroup(a.t.Context(), &pb.CreateGroupRequest{Spec: spec})))
	})
}
