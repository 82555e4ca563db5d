//go:build unix

package cli

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

// fakeProgram passes for an executable, and never runs.
const fakeProgram = "\x7fELF a program"

// A mall is one node with the groups shop-a to shop-l. Each build runs the key-value machine, and takes a second to start.
type mall struct {
	t    *testing.T
	dir  string
	rig  *noderig.Cluster
	node *framework.Node
	addr string
	// onStart may fail the start of a group's build.
	onStart atomic.Pointer[func(group, version string) error]
}

func inMall(t *testing.T, test func(*mall)) {
	dir := tempHere(t)
	keygen(t, filepath.Join(dir, "key"), "")
	write(t, filepath.Join(dir, "shop"), fakeProgram)
	write(t, filepath.Join(dir, "token"), "the-token-of-all-shops")
	signers := "* " + readAll(t, filepath.Join(dir, "key.pub"))
	synctest.Test(t, func(t *testing.T) {
		m := &mall{t: t, dir: dir, rig: noderig.New(t)}
		n := m.rig.Serve(framework.NodeConfig{
			Name: "n1", Engines: engines,
			Machines: func(_, _ string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
			},
			Deploy: framework.DeployConfig{
				Signers: func() (programs.Signers, error) { return programs.ParseSigners(signers) },
				Start: func(_ context.Context, group string, b programs.Bundle) (fsm.Machine, error) {
					if f := m.onStart.Load(); f != nil {
						if err := (*f)(group, b.Version); err != nil {
							return nil, err
						}
					}
					time.Sleep(time.Second)
					return kv.New(), nil
				},
			},
		}, server.Config{AdminToken: "secret"})
		m.rig.Form()
		m.node, m.addr = n.Node, n.Info.ClientAddr
		hash := sha256.Sum256([]byte("the-token-of-all-shops"))
		grant := service.Grant{Name: "shops", Token: hash[:], Rules: []service.AccessRule{{Right: service.MayAdmin, Groups: "shop-*"}}}
		eventually.NoError(t, "the token exists", func() error { return m.node.SetAccess(t.Context(), grant) })
		m.deploy("1", "--group shop-a --replicas 1 --engine vsr --quota 1MiB", "created group")
		for _, name := range "bcdefghijkl" {
			m.expect(fmt.Sprintf("group create shop-%c --from shop-a", name), `created group .*shop@1\+.* on vsr`)
		}
		test(m)
	})
}

// expect runs a command with the token for the shops. Its errors, output and failure must match a pattern, in this order.
func (m *mall) expect(command, pattern string) (out, progress string) {
	m.t.Helper()
	var stdout, stderr strings.Builder
	root := newRoot(stdio{in: strings.NewReader(""), out: &stdout, err: &stderr})
	root.SetArgs(append(strings.Fields(command), "--addr", "http://"+m.addr, "--token-file", filepath.Join(m.dir, "token")))
	root.SetOut(&stdout)
	root.SetErr(&stderr)
	err := root.ExecuteContext(context.WithValue(m.t.Context(), dialKey{}, dialFunc(m.rig.Dial)))
	all := fmt.Sprint(&stderr, &stdout, "failure: ", err)
	if !regexp.MustCompile("(?s)"+pattern).MatchString(all) || err != nil != strings.Contains(pattern, "failure: ") {
		m.t.Fatalf("%s: expected %q in:\n%s", command, pattern, all)
	}
	return stdout.String(), stderr.String()
}

func (m *mall) deploy(version, flags, pattern string) (out, progress string) {
	m.t.Helper()
	return m.expect(fmt.Sprintf("deploy %s/shop --key %[1]s/key --version %s %s", m.dir, version, flags), pattern)
}

// expectVersions compares the version of each group, in the order of their names.
func (m *mall) expectVersions(want string) {
	m.t.Helper()
	got := ""
	for _, name := range "abcdefghijklm" {
		if list, _ := m.node.Programs(m.t.Context(), fmt.Sprintf("shop-%c", name)); list.Machine != "" {
			got += strings.TrimPrefix(list.Machine, "deployed:shop@")[:1]
		}
	}
	if !regexp.MustCompile("^" + want + "$").MatchString(got) {
		m.t.Fatalf("the groups run the versions %s, expected %s", got, want)
	}
}

func (m *mall) breakOn(groups ...string) {
	m.onStart.Store(new(func(group, version string) error {
		if version == "2" && strings.Contains(strings.Join(groups, " "), group) {
			return errors.New("it is broken")
		}
		return nil
	}))
}

func TestDeployToAPatternStopsAndGoesOn_extended(t *testing.T) {
	inMall(t, func(m *mall) {
		m.breakOn("shop-a")
		m.deploy("2", "--group shop-*", `1 failed \(shop-a\), 11 not begun.*failure: group shop-a: .*it is broken`)
		m.expectVersions("1{12}")

		m.breakOn("shop-c", "shop-k")
		m.deploy("2", "--group shop-* --dry-run", `10 tried, 2 failed \(shop-c, shop-k\); nothing was changed.*failure: `)
		m.expectVersions("1{12}")
		m.deploy("2", "--group shop-*", `4 upgraded, 1 failed \(shop-c\), 7 not begun.*failure: `)
		m.expectVersions("221221{7}")
		m.deploy("2", "--group shop-*", `1 failed \(shop-c\), 11 not begun.*failure: `) // the first is one that needs it

		m.breakOn()
		out, progress := m.deploy("2", "--group shop-* -o json", "")
		var summary struct {
			Groups []struct {
				Result string
				Report struct{ Changed bool }
			}
		}
		if err := json.Unmarshal([]byte(out), &summary); err != nil || len(summary.Groups) != 12 ||
			summary.Groups[0].Result != "unchanged" || summary.Groups[2].Result != "upgraded" || !summary.Groups[2].Report.Changed {
			m.t.Errorf("%v in:\n%s", err, out)
		}
		if strings.Count(progress, "sending") != 1 {
			m.t.Errorf("expected the program to be sent once:\n%s", progress)
		}
		m.expectVersions("2{12}")
		m.deploy("2", "--group shop-*", "on 12 groups: 12 had it already")
	})
}

func TestDeployToAPatternFollowsTheGroups_extended(t *testing.T) {
	inMall(t, func(m *mall) {
		first, _ := m.node.Programs(m.t.Context(), "shop-a")
		meanwhile := sync.OnceValue(func() error {
			_, err := m.node.CreateGroupFrom(m.t.Context(), service.GroupSpec{Name: "shop-m"}, "", "shop-l")
			return errors.Join(err, m.node.DestroyGroup(m.t.Context(), "shop-f", "shop-f"))
		})
		m.onStart.Store(new(func(group, _ string) error {
			if group == "shop-a" {
				return meanwhile()
			}
			return nil
		}))
		m.deploy("2", "--group shop-*", "on 13 groups: 12 upgraded, 1 destroyed meanwhile")
		m.expectVersions("2{12}")
		m.expect("group create shop-f --from shop-a", `shop@2\+`) // it has never had the first build
		m.expect("deploy --group shop-* --back "+first.Machine, "13 upgraded")
		m.expectVersions("1{13}")

		m.expect("group create shop-z --replicas 1", "builtin:kv")
		m.deploy("2", "--group shop-*", "failure: .*also matches group shop-z")
		m.expectVersions("1{13}")
		m.deploy("2", "--group other-*", "failure: no group")
		m.deploy("2", "--group *-a", "failure: .*one star")
		m.deploy("2", "--group shop-* --replicas 5", "failure: --replicas is for a single group")
		m.expect("deploy --group shop-* --back", "failure: .*needs BUILD")
		m.expect("group create other --from shop-a", "failure: .*administer group .other")
		m.expect("group create shop-y --from shop-a --machine builtin:kv", "failure: --machine does not go")
		m.expect("group create shop-y --from shop-a --quota 2MiB --engine raft -o json", `"engine": "raft".*"replicas": 1.*"quota": 2097152`)
	})
}

// Each group is under load from its creation on. No request may fail, and none may count twice.
func TestTwentyGroupsUnderLoad_long(t *testing.T) {
	s := newSite(t, "")
	project := []string{goProject, "--name", "orders"}
	s.deploy(0, "created group", append(project, "--group", "orders-raft", "--engine", "raft")...)
	s.deploy(0, "created group", append(project, "--group", "orders-vsr", "--engine", "vsr", "--create")...)
	c, err := client.New(client.Config{Addresses: s.ClientAddrs(), TLS: s.tls})
	s.check(err)
	defer c.Close()
	var load sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer load.Wait()
	defer stop()
	added := make([]atomic.Int64, 20)
	for i := range added {
		g := c.Group(fmt.Sprint("orders-", i))
		_, err := c.CreateGroupFrom(eventually.Context(t), []string{"orders-raft", "orders-vsr"}[i%2], &pb.GroupSpec{Name: g.Name()})
		s.check(err)
		load.Go(func() {
			for notify.Sleep(ctx, 50*time.Millisecond) { // the pause leaves processor time for the nodes
				var stock struct{ Count int64 }
				r, err := g.Propose(eventually.Context(t), []byte(addApple))
				if err != nil {
					t.Errorf("a request to %s has failed: %v", g.Name(), err)
					return
				}
				if err := json.Unmarshal(r.Value, &stock); err != nil || stock.Count != added[i].Add(1) {
					t.Errorf(mark.Unsafe+"%s answers %s after %d apples", g.Name(), r.Value, added[i].Load())
				}
			}
		})
	}
	allGoOn := func() (sum int64) {
		for i := range added {
			from := added[i].Load()
			eventually.True(t, "the load goes on", func() bool { return added[i].Load() > from })
			sum += from
		}
		return sum
	}
	allGoOn()
	s.deploy(0, "on 22 groups: 22 upgraded\n", append(project, "--group", "orders-*", "--version", "1b")...)
	t.Logf("%d requests", allGoOn())
}
