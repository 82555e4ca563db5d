//go:build unix

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

// inYard is inMall without groups and tokens. The key may sign the names that the returned function sets.
func inYard(t *testing.T, test func(m *mall, allow func(names string))) {
	dir := tempHere(t)
	keygen(t, dir+"/key", "")
	keygen(t, dir+"/other", "")
	write(t, dir+"/shop", fakeProgram)
	write(t, dir+"/token", "unused")
	var signers atomic.Value
	allow := func(names string) { signers.Store(names + " " + readAll(t, dir+"/key.pub")) }
	allow("shop")
	synctest.Test(t, func(t *testing.T) {
		m := &mall{t: t, dir: dir, rig: noderig.New(t)}
		n := m.rig.Serve(framework.NodeConfig{Name: "n1", Engines: engines, Deploy: framework.DeployConfig{
			Signers: func() (programs.Signers, error) { return programs.ParseSigners(signers.Load().(string)) },
			Start: func(_ context.Context, _ string, b programs.Bundle) (fsm.Machine, error) {
				if b.Version == "broken" {
					return nil, errors.New("it is broken")
				}
				return kv.New(), nil
			},
		}}, server.Config{})
		m.rig.Form()
		m.node, m.addr = n.Node, n.Info.ClientAddr
		test(m, allow)
	})
}

// sign writes a signed build, and returns its file.
func (m *mall) sign(key, version string) string {
	file := filepath.Join(m.dir, key+version+".build")
	must(m.t, "plugin", "sign", m.dir+"/shop", "--key", filepath.Join(m.dir, key), "--version", version, "--out", file)
	return file
}

func TestSignedBuildIsPromotedWithoutAKey(t *testing.T) {
	inYard(t, func(m *mall, _ func(string)) {
		first, second, fetched := m.sign("key", "1"), m.sign("key", "2"), m.dir+"/fetched"
		m.expect("deploy "+first+" --group shop-a --replicas 1", `created group shop-a \(shop@1\+`)
		m.expect("plugin fetch shop-a --out "+fetched, `has shop@1\+`)
		if readAll(m.t, fetched) != readAll(m.t, first) {
			m.t.Error("the fetched build is not the signed one")
		}
		m.expect("deploy "+fetched+" --group shop-b --replicas 1", "failure: .*group shop-a runs the program shop.*--create")
		m.expect("deploy "+fetched+" --group shop-b --replicas 1 --create", `created group shop-b \(shop@1\+`)
		m.expect("deploy "+second+" --group shop-*", "2 upgraded")

		if _, said := m.expect("deploy "+m.sign("other", "3")+" --group shop-a", "failure: .*does not allow the key[^;]*; nothing was changed$"); strings.Contains(said, "trying") {
			m.t.Errorf("a build of another key was tried:\n%s", said)
		}
		whole := readAll(m.t, second)
		for _, corrupt := range []string{whole[:len(whole)-1], whole[:len(whole)-1] + "x", whole[:100], strings.Replace(whole, `"2"`, `"3"`, 1)} {
			if _, said := m.expect("deploy "+write(m.t, fetched, corrupt)+" --group shop-a", "failure: .* is corrupt"); strings.Contains(said, "sending") {
				m.t.Errorf("a corrupt file was sent:\n%s", said)
			}
		}
		m.expect("deploy "+first+" --group shop-a --version 4", "failure: .*leave out --version")
		m.expect("plugin fetch shop-a --out "+m.dir+"/key", "failure: .*is not overwritten")
		m.expect("plugin fetch none --out "+first, "failure: .*no group none")
		m.expectVersions("22")
	})
}

// exitOf runs a command, and returns its exit code and its error as JSON.
func (m *mall) exitOf(command string) (int, string) {
	var said strings.Builder
	root := newRoot(stdio{})
	root.SetArgs(append(strings.Fields(command), "--addr", "http://"+m.addr, "-o", "json"))
	root.SetOut(new(strings.Builder))
	root.SetErr(new(strings.Builder))
	cmd, err := root.ExecuteContextC(context.WithValue(m.t.Context(), dialKey{}, dialFunc(m.rig.Dial)))
	if err == nil {
		return exitDone, ""
	}
	report(&said, cmd, err)
	return exitCode(err), said.String()
}

func TestFailedTrialIsNoWrongUsage(t *testing.T) {
	inYard(t, func(m *mall, _ func(string)) {
		m.deploy("1", "--group shop-a --replicas 1", "created group")
		broken := "deploy " + m.sign("key", "broken")
		for command, want := range map[string]int{
			broken + " --group shop-a": exitRefused, broken + " --group shop-a --dry-run": exitRefused, broken + " --group shop-*": exitRefused,
			broken + " --group new --replicas 1 --create": exitRefused, "group upgrade shop-a --plugin none@1": exitRefused,
			broken + " --group shop-a --dry-runn": exitUsage,
		} {
			if code, said := m.exitOf(command); code != want {
				m.t.Errorf("%s: exit code %d, expected %d: %s", command, code, want, said)
			}
		}
	})
}

func TestCommandsNameTheirCluster(t *testing.T) {
	root := newRoot(stdio{})
	for _, path := range namesItsCluster {
		if cmd, _, _ := root.Find(strings.Fields(path)); cmd.CommandPath() != "diarchy "+path {
			t.Errorf("there is no command %q", path)
		}
	}
	inYard(t, func(m *mall, _ func(string)) {
		id, backup := m.node.Self().Cluster.String(), m.dir+"/backup"
		named := func(command, text string) {
			var got struct{ Cluster, Address string }
			if err := json.Unmarshal([]byte(strings.Trim(text, "[]\n")), &got); err != nil || got.Cluster != id || got.Address != m.addr {
				m.t.Errorf("%s does not name its cluster (%v): %s", command, err, text)
			}
		}
		m.deploy("1", "--group shop-a --replicas 1", "^cluster "+id+" at "+m.addr+"\n")
		m.expect("backup save "+backup, "")
		for _, command := range []string{
			"deploy " + m.sign("key", "2") + " --group shop-a", "deploy " + m.sign("key", "3") + " --group shop-*", "deploy --back --group shop-a",
			"backup restore " + backup + " --group shop-a --confirm shop-a", "group destroy shop-a --confirm shop-a",
		} {
			out, _ := m.expect(command+" -o json", "")
			named(command, out)
		}
		_, said := m.exitOf("deploy --back --group none")
		named("an error", said)
	})
}

func TestRefusedTokenNamesTheAddress(t *testing.T) {
	inMall(t, func(m *mall) {
		write(m.t, m.dir+"/token", "the-token-of-another-cluster")
		m.expect("deploy --back --group shop-a", "failure: .*"+m.addr)
		var got struct{ Code, Address string }
		_, said := m.exitOf("deploy --back --group shop-a --token-file " + m.dir + "/token")
		if err := json.Unmarshal([]byte(said), &got); err != nil || got.Code != "unauthenticated" || got.Address != m.addr {
			m.t.Errorf("%v: %s", err, said)
		}
	})
}

func TestDeployChecksThePathBeforeTheKey(t *testing.T) {
	inYard(t, func(m *mall, _ func(string)) {
		for path, want := range map[string]string{
			m.dir + "/missing.build":                  "does not exist",
			write(m.t, m.dir+"/empty.build", ""):      "is empty",
			write(m.t, m.dir+"/a.zip", "PK\x03\x04a"): "is neither a signed build",
		} {
			if code, said := m.exitOf("deploy " + path + " --group shop-a"); code != exitRefused || !strings.Contains(said, path+" "+want) {
				m.t.Errorf("%s: exit code %d: %s", path, code, said)
			}
		}
		m.deploy("1", "--group shop-a", "failure: .*only n1 can run the program.*--replicas 1$")
	})
}

// The project imports nothing, so it compiles quickly.
func TestGoBuildIsNamedAfterItsImportPath_extended(t *testing.T) {
	project := func(dir string) string {
		dir = filepath.Join(tempHere(t), dir)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		write(t, dir+"/go.mod", "module example.com/shop/v2\n")
		write(t, dir+"/main.go", "package main\n\nfunc main() {}\n")
		return dir
	}
	clone, legacy := project("src"), project("legacy")
	inYard(t, func(m *mall, allow func(string)) {
		deploy := func(dir, flags, pattern string) { m.expect("deploy "+dir+" --key "+m.dir+"/key "+flags, pattern) }
		deploy(clone, "--group a --replicas 1", `created group a \(shop\+`)
		deploy(legacy, "--group a", "nothing to do")
		allow("legacy")
		deploy(clone, "--group b --replicas 1 --create", "failure: .*for the name shop;")
		deploy(legacy, "--group b --replicas 1 --create --name shop", "failure: .*for the name shop;")
		deploy(legacy, "--group b --replicas 1 --create", `created group b \(legacy\+`)
		allow("*")
		deploy(legacy, "--group b --version 2", `runs legacy@2\+`)
		deploy(legacy, "--group b* --version 3", `legacy@3\+.*1 upgraded`)
		if list, _ := m.node.Programs(m.t.Context(), "a"); !service.IsDeployed(list.Machine) || programs.NameOf(list.Machine) != "shop" {
			m.t.Errorf("group a runs %s", list.Machine)
		}
	})
	for path, want := range map[string]string{"shop": "shop", "a.io/shop/v2/cmd/till": "till", "a.io/shop/v10": "shop", "a.io/shop/v1": "v1", "gopkg.in/shop.v2": "shop.v2"} {
		if got := nameInGo(path); got != want {
			t.Errorf("%s is named %s, expected %s", path, got, want)
		}
	}
}

func TestExamplesOfTheTopHelpWork_extended(t *testing.T) {
	t.Parallel()
	lines := strings.Split(newRoot(stdio{}).Example, "\n")
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, append(strings.Fields(lines[0])[1:], "--any-ports")...)
	addr := d.await(t, `DIARCHY_ADDR=(\S+)`)[1]
	for _, line := range lines[1:] {
		must(t, append(strings.Fields(line)[1:], "--addr", addr)...)
	}
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.wait(t)
}
