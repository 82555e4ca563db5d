package kubernetes

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

var (
	plugin = flag.String("plugin", "", "the binary of package orders")
	chosen = flag.String("steps", "", "run only the steps that match this regular expression")
)

const cli = "kubectl exec diarchy-0 -- diarchy "

// A step begins and ends with three healthy pods, so any selection of steps works.
type step struct {
	name   string
	run    func(*operator)
	outage bool // whether writes may fail meanwhile
}

// installations has the steps for each way to install, which is a heading of the manual.
var installations = []struct {
	heading string
	steps   []step
}{
	{"Per-node certificates", []step{
		{"monitor", monitor, false},
		{"debug", debug, false},
		{"restart", restart, false},
		{"undo", undo, false},
		{"undo-broken", undoBroken, false},
		{"evict", evict, false},
		{"lost-volume", loseVolume, false},
		{"lost-quorum", loseQuorum, true},
	}},
	{"Self-issued certificates", []step{
		{"lost-volume", loseVolume, false},
		{"scale", scale, false},
		{"lost-quorum", loseQuorum, true},
		{"crash-loop-skip", skipGreedyCommand, true},
		{"crash-loop-grow", growForGreedyCommand, true},
	}},
}

func TestManual(t *testing.T) {
	if os.Getenv("KUBERNETES_SCRATCH") == "" {
		t.Skip("runs only on a Kubernetes of its own: make kubernetes")
	}
	t.Setenv("KUBECONFIG", os.Getenv("KUBERNETES_SCRATCH")+"/kubeconfig") // the steps delete volumes
	for tool, pkg := range map[string]string{"prometheus": "prometheus", "promtool": "prometheus", "ssh-keygen": "openssh-client"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Errorf("this host needs %s (Debian: %s)", tool, pkg)
		}
	}
	pattern, err := regexp.Compile(*chosen)
	if err != nil {
		t.Error(err)
	}
	if t.Failed() {
		return
	}
	var names []string
	for _, in := range installations {
		var steps []step
		for _, s := range in.steps {
			if names = append(names, s.name); pattern.MatchString(s.name) {
				steps = append(steps, s)
			}
		}
		if len(steps) > 0 {
			t.Run(in.heading, func(t *testing.T) { runSteps(newOperator(t), in.heading, steps) })
		}
	}
	if !slices.ContainsFunc(names, pattern.MatchString) {
		t.Errorf("%q matches none of the steps %v", *chosen, slices.Compact(slices.Sorted(slices.Values(names))))
	}
}

func runSteps(o *operator, heading string, steps []step) {
	defer o.describeFailure()
	o.run(`kubectl delete statefulset,pod,pvc --all; kubectl delete --ignore-not-found secret/diarchy; kubectl uncordon one
		kubectl label namespace default pod-security.kubernetes.io/enforce=restricted`)
	o.follow(heading)
	o.follow("Verify")
	deploy(o)
	checkServiceNames(o)
	defer o.startLoad()()
	o.checkData(false)
	for _, s := range steps {
		if !o.Run(s.name, func(t *testing.T) {
			o := *o
			o.T = t
			s.run(&o)
			o.checkData(s.outage)
		}) {
			return
		}
	}
}

func (o *operator) checkData(outage bool) {
	o.await(cli + "status")
	for _, w := range o.load {
		w.check(o, outage)
		if out, err := o.try(cli + "group check " + w.group); err != nil {
			o.Fatalf("%v:\n%s", err, out)
		}
	}
}

func deploy(o *operator) {
	blocks := o.blocks("Deploy a state machine", 3)
	o.run("mkdir ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
	o.run(blocks[0])
	defer o.background(blocks[1])()
	o.await(blocks[2]) // until the pods have the key
	o.run(`list=$(diarchy group list); grep -E '^kv +vsr' <<< "$list"; grep -E '^orders +raft' <<< "$list"`)
}

func checkServiceNames(o *operator) {
	config := o.clientConfig().TLS.Clone()
	for _, config.ServerName = range []string{"diarchy", "diarchy.default", "diarchy.default.svc", "diarchy.default.svc.cluster.local"} {
		conn, err := tls.Dial("tcp", "diarchy.default.svc.cluster.local:7960", config)
		o.must(err)
		_ = conn.Close()
	}
}

func monitor(o *operator) {
	o.follow("Monitor")
	o.run("cp secrets/diarchy.token $DIARCHY_CA_FILE ~/deploy/monitoring")
	defer o.background(`prometheus --config.file ~/deploy/monitoring/prometheus-kubernetes.yml --storage.tsdb.path ~/tsdb --web.listen-address 127.0.0.1:9090`)()
	o.await(`promtool query instant http://127.0.0.1:9090 'sum(diarchy_group_has_leader{job="diarchy",group="kv"})' | grep '=> 3 '`)
}

func debug(o *operator) {
	o.follow("Collect diagnostics")
	o.run("tar -tzf bundle.tar.gz bundle/diarchy-{0,1,2}/status.json")
}

func restart(o *operator) {
	const uids = "kubectl get pods -o 'jsonpath={.items[*].metadata.uid}'"
	before := o.run(uids)
	defer o.expectNoFailedRequest()()
	o.follow("Restart or update")
	for uid := range strings.FieldsSeq(o.run(uids)) {
		if strings.Contains(before, uid) {
			o.Errorf("pod %s was not restarted", uid)
		}
	}
}

// expectMajority fails the test if fewer than two nodes run at any time.
func (o *operator) expectMajority() (stop func()) {
	return notify.Go(o.Context(), func(ctx context.Context) {
		for notify.Sleep(ctx, 100*time.Millisecond) {
			if n := len(processes("cmdline", func(line string) bool { return strings.HasPrefix(line, "/usr/bin/diarchy\x00agent") })); n < 2 {
				o.Errorf("only %d nodes run", n)
				return
			}
		}
	})
}

// undo takes an update back at the worst moment: while the second pod stops.
func undo(o *operator) {
	blocks := o.blocks("Undo an update", 3)
	defer o.expectMajority()()
	o.run(`kubectl set env statefulset diarchy UPDATED=yes
		kubectl wait --for 'jsonpath={.metadata.deletionTimestamp}' pod/diarchy-1 --timeout 3m`)
	o.run(blocks[0] + blocks[0] + blocks[2]) // repeating the first step must not restore the update
	if strings.Contains(o.run("kubectl set env pods --all --list"), "UPDATED") {
		o.Error("a pod still has the update")
	}
}

func undoBroken(o *operator) {
	defer o.expectMajority()()
	o.run("kubectl set env statefulset diarchy DIARCHY_LOG_LEVEL=wrong")
	o.await("kubectl get pod diarchy-2 | grep CrashLoopBackOff")
	o.run(strings.Join(o.blocks("Undo an update", 3), ""))
}

func evict(o *operator) {
	const drain = "kubectl drain one --pod-selector statefulset.kubernetes.io/pod-name="
	defer o.expectNoFailedRequest()()
	o.run(drain + "diarchy-0")
	if out, err := o.try(drain + "diarchy-1 --timeout 4s"); err == nil || !strings.Contains(out, "disruption budget") {
		o.Errorf("a second eviction was not refused:\n%s", out)
	}
	o.run("kubectl uncordon one; kubectl rollout status statefulset diarchy")
}

func loseVolume(o *operator) {
	o.await(`volume=$(kubectl get pvc data-diarchy-1 -o 'jsonpath={.spec.volumeName}'); rm -rf "${KUBERNETES_SCRATCH:?}/volumes/${volume:?}"/*`)
	o.follow("Replace a lost volume")
}

// scale goes from 3 pods to 5 and back, twice.
func scale(o *operator) {
	const edit = "sed -i 's/^  replicas: .*/  replicas: %d/' ~/deploy/kubernetes/common/diarchy.yaml"
	down := o.blocks("Scale down", 2)
	for range 2 {
		o.run(fmt.Sprintf(edit, 5))
		o.follow("Scale up")
		if list := o.run(cli + "group list"); !strings.Contains(list, "diarchy-3") || !strings.Contains(list, "diarchy-4") {
			o.Errorf("a new pod has no replica:\n%s", list)
		}
		o.checkData(false)
		o.run(down[0])
		o.run(fmt.Sprintf(edit, 3))
		o.run(down[1])
	}
}

func loseQuorum(o *operator) {
	blocks := o.blocks("Recover a lost quorum", 4)
	var safe []int
	for _, w := range o.load {
		safe = append(safe, len(w.history()))
		o.run(cli + "group check " + w.group) // so the survivor has those writes
	}
	o.run("kubectl cordon one; kubectl delete pod diarchy-1 diarchy-2 --now --wait=false")
	o.await("(" + cli + "status -o json || true) | grep quorum-lost")
	o.run(blocks[0])
	for i, w := range o.load {
		w.acceptLoss(safe[i])
	}
	o.run("kubectl uncordon one")
	for _, block := range blocks[1:] {
		o.run(strings.Replace(block, "recover.yaml", "~/deploy/kubernetes/recover.yaml", 1))
	}
}
