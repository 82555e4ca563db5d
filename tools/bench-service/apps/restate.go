//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const restate = "restate"

// Restate tries to reach GitHub even with telemetry off. So its nodes, its service and its driver share a network
// namespace that has only loopback. This program stays outside, and uses the nodes' Unix sockets.
//
// These are the ports in the namespace. Node i adds i to each of the last three.
const servicePort, fabricPort, ingressPort, adminPort = 9080, 5120, 8080, 9070

// With these settings a step is on two of three disks before it counts, as a command is in a group of three.
const restateConfig = `node-name = %q
auto-provision = %t
base-dir = "."
bind-ip = "127.0.0.1"
advertised-host = "127.0.0.1"
bind-port = %d
ingress.bind-port = %d
admin.bind-port = %d
metadata-client.addresses = ["http://127.0.0.1:%d"]
default-num-partitions = 3
default-replication = 2
log-server.rocksdb-disable-wal-fsync = false
disable-telemetry = true
log-filter = "warn"
log-disable-ansi-codes = true
`

// restateCluster is three nodes, and one process with the handlers of typescript/restate/service.ts.
type restateCluster struct {
	dir   string
	log   *os.File // of all processes
	enter []string // see store
}

// checkRestate returns an error if this host cannot run the row.
func checkRestate(ctx context.Context) error {
	if _, err := command(ctx, "", "node", "--eval", "Promise.withResolvers()"); err != nil {
		return errors.New("its SDK needs Node 22 or later")
	}
	if _, err := command(ctx, "", "unshare", "--map-root-user", "--net", "ip", "link", "set", "lo", "up"); err != nil {
		return fmt.Errorf("it needs user namespaces, util-linux and iproute2: %w", err)
	}
	return nil
}

func (b *bench) startRestate(ctx context.Context, name string) (*store, error) {
	if err := checkRestate(ctx); err != nil {
		return nil, err
	}
	dir, server, err := b.installRestate(ctx)
	if err != nil {
		return nil, err
	}
	r := &restateCluster{dir: filepath.Join(b.dir, name)}
	if err := os.Mkdir(r.dir, 0o700); err != nil {
		return nil, err
	}
	if r.log, err = os.Create(filepath.Join(r.dir, "log")); err != nil {
		return nil, err
	}
	defer r.log.Close()
	if r.enter, err = b.isolate(ctx); err != nil {
		return nil, fmt.Errorf("make a network namespace: %w", err)
	}
	if err := b.spawn(r.command("node", filepath.Join(dir, "service.js"), fmt.Sprint(servicePort))); err != nil {
		return nil, err
	}
	var addresses []string
	for i := range 3 {
		file := filepath.Join(r.dir, restateNode(i)+".toml")
		config := fmt.Appendf(nil, restateConfig, restateNode(i), i == 0, fabricPort+i, ingressPort+i, adminPort+i, fabricPort)
		if err := os.WriteFile(file, config, 0o600); err != nil {
			return nil, err
		}
		if err := b.spawn(r.command(server, "--no-logo", "--config-file", file)); err != nil {
			return nil, err
		}
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", ingressPort+i))
	}
	if err := r.await(ctx); err != nil {
		said, _ := os.ReadFile(r.log.Name())
		return nil, fmt.Errorf("the cluster is not ready: %w\n%s", err, said)
	}
	version, err := command(ctx, dir, server, "--version")
	if err != nil {
		return nil, err
	}
	fmt.Printf("%s: %s\n", name, version)
	return &store{enter: r.enter, args: []string{restate, strings.Join(addresses, ",")}, sum: r.sum}, nil
}

func restateNode(i int) string { return fmt.Sprint("n", i) }

// installRestate returns the directory of service.js, and the server's binary. npmInstall runs no scripts, of
// which one would report the installation.
func (b *bench) installRestate(ctx context.Context) (dir, server string, err error) {
	project, dir, err := b.unpackDriver(ctx, "typescript", row{name: restate})
	if err != nil {
		return "", "", err
	}
	dir = filepath.Join(dir, restate)
	if err := npmInstall(ctx, dir); err != nil {
		return "", "", err
	}
	found, _ := filepath.Glob(filepath.Join(dir, "node_modules/@restatedev/restate-server-*/bin/restate-server"))
	if len(found) != 1 {
		return "", "", fmt.Errorf("npm has installed %d binaries of Restate for this platform, expected one", len(found))
	}
	_, err = command(ctx, dir, filepath.Join(project, "node_modules/.bin/esbuild"), "service.ts", "--outfile=service.js")
	return dir, found[0], err
}

// isolate makes a network namespace, and returns the command that runs a program in it. That needs no root.
func (b *bench) isolate(ctx context.Context) (enter []string, err error) {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}},
	}
	if err := b.spawn(holder); err != nil {
		return nil, err
	}
	enter = []string{"nsenter", "--target", fmt.Sprint(holder.Process.Pid), "--user", "--net", "--preserve-credentials"}
	_, err = command(ctx, b.dir, enter[0], slices.Concat(enter[1:], []string{"ip", "link", "set", "lo", "up"})...)
	return enter, err
}

func (r *restateCluster) command(args ...string) *exec.Cmd {
	cmd := exec.Command(r.enter[0], slices.Concat(r.enter[1:], args)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.dir, r.log, r.log
	// By default the service logs each call. Other variables could change settings, or name a proxy.
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "NODE_ENV=production", "RESTATE_LOGGING=WARN"}
	return cmd
}

// await registers the service, and waits until each node serves enough items to have met all partitions.
func (r *restateCluster) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		_, err := r.post(ctx, 0, "admin", "/deployments", fmt.Sprintf(`{"uri": "http://127.0.0.1:%d"}`, servicePort))
		for item := 0; item < 60 && err == nil; item++ {
			_, err = r.read(ctx, item)
		}
		if err == nil || !notify.Sleep(ctx, 500*time.Millisecond) {
			return err
		}
	}
}

func (r *restateCluster) read(ctx context.Context, item int) (int, error) {
	return countIn(r.post(ctx, item%3, "ingress", fmt.Sprintf("/stock/item%%20%d/read", item), "{}"))
}

func (r *restateCluster) sum(ctx context.Context) (int, error) { return sumOf(ctx, r.read) }

func (r *restateCluster) post(ctx context.Context, node int, socket, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(r.dir, restateNode(node), socket+".sock"))
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("POST %s: %s: %s", path, resp.Status, answer)
	}
	return answer, err
}
