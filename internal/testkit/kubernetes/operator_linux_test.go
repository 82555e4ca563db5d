package kubernetes

//test:norace its tests start processes, which the race detector does not watch

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// patience is the time after which a command or a wait counts as hung.
const patience = 3 * time.Minute

// An operator types commands into a shell, which keeps its directory and variables between them.
type operator struct {
	*testing.T
	home   string // has a copy of deploy/
	manual string
	load   []*writer
}

func newOperator(t *testing.T) *operator {
	o := &operator{T: t, home: t.TempDir()}
	for _, page := range []string{"docs/operating/kubernetes.md", "docs/runbooks/kubernetes.md"} {
		text, err := os.ReadFile(page)
		o.must(err)
		o.manual += string(text)
	}
	o.must(os.WriteFile(filepath.Join(o.home, "variables"), nil, 0o600))
	o.run("tar -c --exclude secrets deploy | tar -xC ~; cp " + *plugin + " ~/orders; cd")
	return o
}

func (o *operator) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

var codeBlock = regexp.MustCompile(`\n(\n {4}.*)+`)

// blocks returns the code under a heading of the manual. It fails unless there are so many blocks, so that none goes untested.
func (o *operator) blocks(heading string, count int) []string {
	o.Helper()
	_, section, _ := strings.Cut(o.manual, "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	blocks := codeBlock.FindAllString("\n"+section, -1)
	if len(blocks) != count {
		o.Fatalf("the manual has %d blocks under %q, expected %d", len(blocks), heading, count)
	}
	return blocks
}

// follow runs the only block under a heading.
func (o *operator) follow(heading string) {
	o.Helper()
	o.run(o.blocks(heading, 1)[0])
}

func (o *operator) shell(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", `. ~/variables; cd "$PWD"; set -a`+"\n"+script)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "HOME="+o.home), time.Second
	return cmd
}

func (o *operator) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(o.Context(), patience)
	defer cancel()
	out, err := o.shell(ctx, script+"\nexport -p | grep -v SHLVL= > ~/variables.new; mv ~/variables.new ~/variables").CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s\n%w:\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (o *operator) run(script string) string {
	o.Helper()
	out, err := o.try(script)
	o.must(err)
	return out
}

// await repeats a script until it succeeds.
func (o *operator) await(script string) (out string) {
	o.Helper()
	o.retry(func() (err error) {
		out, err = o.try(script)
		return err
	})
	return out
}

// retry pauses for a second between attempts, because each kubectl takes CPU time from the cluster.
func (o *operator) retry(attempt func() error) {
	o.Helper()
	ctx, cancel := context.WithTimeout(o.Context(), patience)
	defer cancel()
	for err := attempt(); err != nil; err = attempt() {
		if !notify.Sleep(ctx, time.Second) {
			o.Fatal(err)
		}
	}
}

// background runs one command until it is stopped.
func (o *operator) background(command string) (stop func()) {
	return notify.Go(o.Context(), func(ctx context.Context) {
		if out, err := o.shell(ctx, "exec "+strings.TrimSpace(command)).CombinedOutput(); ctx.Err() == nil {
			o.Errorf("%s has ended: %v\n%s", command, err, out)
		}
	})
}

func (o *operator) describeFailure() {
	if o.Failed() {
		out, _ := o.try(`set +e; kubectl get pods,pvc; kubectl events | tail -n 15; ` + cli + `status
			kubectl logs -l app.kubernetes.io/name=diarchy --prefix --tail 30`)
		o.Log(out)
	}
}
