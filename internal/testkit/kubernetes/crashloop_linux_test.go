package kubernetes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const crashLoopHeading = "End an out-of-memory crash loop"

// processes returns the directories in /proc in which a file matches. The pid namespace has only this Kubernetes.
func processes(file string, matches func(string) bool) (dirs []string) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		if text, err := os.ReadFile(filepath.Join(dir, file)); err == nil && matches(string(text)) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

var containerCgroup = regexp.MustCompile(`:memory:(/kubepods/.*)`)

// killGreedyContainers imitates memory.oom.group, which cgroup v1 lacks. It kills a whole container once a process
// has 60 % of the container's limit, so it is always faster than the node.
func killGreedyContainers(ctx context.Context) {
	read := func(path string) string {
		text, _ := os.ReadFile(path) // the process may have ended
		return string(text)
	}
	for notify.Sleep(ctx, 100*time.Millisecond) {
		for _, dir := range processes("cgroup", containerCgroup.MatchString) {
			cgroup := containerCgroup.FindStringSubmatch(read(dir + "/cgroup"))
			if cgroup == nil {
				continue
			}
			var limit, size, resident int
			_, err := fmt.Sscan(read("/sys/fs/cgroup/memory"+cgroup[1]+"/memory.limit_in_bytes")+read(dir+"/statm"), &limit, &size, &resident)
			if err == nil && limit > 0 && resident*os.Getpagesize() > limit/10*6 {
				_ = exec.CommandContext(ctx, "ctr", "-n", "k8s.io", "tasks", "kill", "--all", "--signal", "KILL", filepath.Base(cgroup[1])).Run()
			}
		}
	}
}

// causeCrashLoop returns once a replay of the greedy command has killed a container again.
func causeCrashLoop(o *operator) {
	if out, err := o.try(cli + `propose orders '{"hoard":{}}'`); err == nil {
		o.Fatalf("the greedy command succeeded: %s", out)
	}
	o.await("kubectl get pods | grep CrashLoopBackOff")
}

func skipGreedyCommand(o *operator) {
	blocks := o.blocks(crashLoopHeading, 4)
	defer notify.Go(o.Context(), killGreedyContainers)()
	causeCrashLoop(o)
	o.run(blocks[0])
	o.load[0].check(o, true) // the other group serves
	var number []string
	o.retry(func() error {
		out, _ := o.try(blocks[1])
		if number = regexp.MustCompile(`its state machine crashes on command (\d+)`).FindStringSubmatch(out); number == nil {
			return fmt.Errorf("the group has not halted:\n%s", out)
		}
		return nil
	})
	o.run(strings.Replace(blocks[2], "1042", number[1], 1))
	o.await(cli + "status")
	o.run("kubectl set env statefulset diarchy DIARCHY_DEPLOY_LIMITS_MEMORY-; kubectl rollout status statefulset diarchy")
}

// growForGreedyCommand leaves the pods with more memory, so it must be the last step.
func growForGreedyCommand(o *operator) {
	defer notify.Go(o.Context(), killGreedyContainers)()
	causeCrashLoop(o)
	o.run(o.blocks(crashLoopHeading, 4)[3])
}
