//go:build unix

package chaos

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// mixedGroup runs the built-in machine, so in the middle of an upgrade its replicas run the machines of two
// releases. It has a quota and one session, which must outlast all restarts.
const (
	mixedGroup = "mixed"
	mixedQuota = 1 << 30
)

var mixedSession = []byte("one session only")

// mixed is what the test remembers of that group.
type mixed struct {
	seq   uint64 // of the session's last command
	last  *pb.ProposeResponse
	keyed *pb.ProposeResponse // nil until beginKeys
}

// retry repeats a request that is safe to repeat until it succeeds.
func (u *upgrade) retry(what string, f func(context.Context) error) {
	u.t.Helper()
	eventually.NoError(u.t, what, func() error { return within(f) })
}

// beginMixed creates the group.
func (u *upgrade) beginMixed(engine string) {
	u.t.Helper()
	n := u.nodes[0]
	u.retry("the mixed group has a quota and a session", func(ctx context.Context) error {
		spec := &pb.GroupSpec{Name: mixedGroup, Engine: engine, Machine: "builtin:kv", Replicas: size}
		_, err := n.rpc.CreateGroup(ctx, &pb.CreateGroupRequest{Spec: spec})
		if err == nil {
			_, err = n.rpc.SetQuota(ctx, &pb.SetQuotaRequest{Group: mixedGroup, Quota: mixedQuota})
		}
		if err == nil {
			_, err = n.rpc.OpenSession(ctx, &pb.OpenSessionRequest{Group: mixedGroup, Session: mixedSession})
		}
		return err
	})
	u.mixed = &mixed{seq: 1}
	u.mixed.last = u.count(n)
}

// beginKeys changes the group's limits and uses an idempotency key. Both must outlast all later restarts.
func (u *upgrade) beginKeys() {
	u.t.Helper()
	u.retry("the mixed group has other limits", func(ctx context.Context) error {
		_, err := u.nodes[0].rpc.SetLimits(ctx, &pb.SetLimitsRequest{Group: mixedGroup, Limits: &pb.Limits{ResultBytes: 2 << 20}})
		return err
	})
	u.mixed.keyed = u.useKey(u.nodes[0])
}

func (u *upgrade) useKey(n *node) (r *pb.ProposeResponse) {
	u.t.Helper()
	u.retry(n.name+" takes a command with a key", func(ctx context.Context) (err error) {
		r, err = n.rpc.Propose(ctx, &pb.ProposeRequest{Group: mixedGroup, Data: kv.Add("keyed", 1), IdempotencyKey: "once"})
		return err
	})
	return r
}

// count sends the session's last command. Besides a counter it writes a key that expires.
func (u *upgrade) count(n *node) (r *pb.ProposeResponse) {
	u.t.Helper()
	seq := u.mixed.seq
	command := kv.Txn{Then: [][]byte{kv.Add("count", 1), kv.Put("brief", nil, time.Millisecond)}}.Command()
	u.retry(n.name+" takes a command in the session", func(ctx context.Context) (err error) {
		r, err = n.rpc.Propose(ctx, &pb.ProposeRequest{Group: mixedGroup, Data: command, Session: mixedSession, Seq: seq, AckedBelow: seq})
		return err
	})
	if r.GetError() != "" {
		u.t.Fatal(r.GetError())
	}
	return r
}

// checkMixed uses the group through a node that has just been started. In the end that node leads it, and
// has a snapshot for its next start.
func (u *upgrade) checkMixed(n *node) {
	u.t.Helper()
	m := u.mixed
	if r := u.count(n); !r.GetDuplicate() || string(r.GetValue()) != string(m.last.GetValue()) {
		u.t.Errorf(mark.Unsafe+"%s answers a retry with %v, and the command had got %v", n.name, r, m.last)
	}
	for _, program := range u.programs {
		u.watch(n, program, "watch", "count")
		u.watch(n, program, "get", "count", "--watch")
	}
	// This comes before the node leads: a leader would propose a quota again that its snapshot has lost.
	if s := u.agree(n, mixedGroup, m.last.GetToken().GetNumber()); s.Usage.Quota != mixedQuota || m.keyed != nil && s.Usage.LimitsAt == 0 {
		u.t.Errorf(mark.Unsafe+"the replica on %s has lost its quota or its limits: %+v", n.name, s.Usage)
	}
	u.retry(n.name+" leads the mixed group, and has a snapshot", func(ctx context.Context) error {
		_, err := n.rpc.Transfer(ctx, &pb.TransferRequest{Group: mixedGroup, ToNode: n.name})
		if err == nil {
			_, err = n.rpc.TakeSnapshot(ctx, &pb.TakeSnapshotRequest{Group: mixedGroup})
		}
		return err
	})
	if m.keyed != nil && string(u.useKey(n).GetValue()) != string(m.keyed.GetValue()) {
		u.t.Errorf(mark.Unsafe+"%s has executed a key again", n.name)
	}
}

// watch runs a "diarchy kv" that prints the counter now and after each change, and counts once.
func (u *upgrade) watch(n *node, program string, args ...string) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, slices.Concat([]string{"kv"}, args, []string{"--group", mixedGroup, "--addr", n.client})...)
	out, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err == nil {
		err = cmd.Start()
	}
	if err != nil {
		u.t.Fatal(err)
	}
	defer func() { cancel(); _ = cmd.Wait() }()
	lines := bufio.NewScanner(out)
	expect := func() {
		u.t.Helper()
		lines.Scan()
		if words := strings.Fields(lines.Text()); len(words) == 0 || strings.Trim(words[len(words)-1], `"`) != fmt.Sprint(u.mixed.seq) {
			u.t.Fatalf("%s kv %v through %s prints %q, and the counter is %d", filepath.Base(program), args, n.name, lines.Text(), u.mixed.seq)
		}
	}
	expect()
	u.mixed.seq++
	u.mixed.last = u.count(n)
	expect()
}

// agree waits until a node's replica knows that the digests of all replicas were equal after a command
// with the given number or a later one. It returns that replica's status.
func (u *upgrade) agree(n *node, name string, number uint64) (s service.ReplicaStatus) {
	u.t.Helper()
	u.retry(fmt.Sprintf("the replicas of %s agree on command %d", name, number), func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.client+"/v1/groups/"+name+"?local", nil)
		if err != nil {
			return err
		}
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		s = service.ReplicaStatus{}
		if err := json.NewDecoder(resp.Body).Decode(&s); err != nil || s.Digests == nil {
			return fmt.Errorf("%s, %v: no digests", resp.Status, err)
		}
		agreed := 0
		for _, standing := range s.Digests.Standings {
			if standing.Differs != 0 || standing.Disputed != 0 {
				u.t.Fatalf(mark.Unsafe+"the digests of %s differ: %+v", name, *s.Digests)
			} else if standing.Agreed >= number {
				agreed++
			}
		}
		if agreed < size {
			return fmt.Errorf("the digests are %+v", *s.Digests)
		}
		return nil
	})
	return s
}
