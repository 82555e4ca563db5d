package cli

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/sdks/typescript"
)

func TestGuide_long(t *testing.T)            { followGuide(t, "go") }
func TestGuide_long_python(t *testing.T)     { followGuide(t, "python") }
func TestGuide_long_typescript(t *testing.T) { followGuide(t, "typescript") }

func followGuide(t *testing.T, language string) {
	r, guide := newReader(t, language), manualPage(t, "getting-started/guide")
	if language == "typescript" && typescript.CheckSQL(t.Context()) != nil {
		t.Log("left out: the step on SQLite, for which the nodes need a newer Node")
		guide, _, _ = strings.Cut(guide, "\n## 9. Records in SQLite")
	}
	r.follow(strings.ReplaceAll(guide, "127.0.0.", ownNetwork()))
}

// ownNetwork returns the first three parts of addresses on loopback, of which Linux has many.
func ownNetwork() string { return fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256)) }

// TestClusterPage_extended follows docs/operating/cluster.md on three nodes. Each "computer" is a directory and an address.
func TestClusterPage_extended(t *testing.T) {
	t.Parallel()
	network := ownNetwork()
	withoutDNS := strings.NewReplacer("ADDR=nodes.example:7960", fmt.Sprintf("ADDR=%s1:7960,%[1]s2:7960,%[1]s3:7960", network), "nodes.example", network+"1")
	section, _, _ := strings.Cut(withoutDNS.Replace(manualPage(t, "operating/cluster")), "\n## Next steps")
	before, rest, _ := strings.Cut(section, "```hcl\n")
	config, after, _ := strings.Cut(rest, "```")
	commands := regexp.MustCompile(`(?m)(^    .*\n)+`)
	blocks := commands.FindAllString(before+after, -1)
	if len(blocks) != 3 {
		t.Fatalf("expected the commands for secrets, for nodes and for clients, found %q", blocks)
	}
	secrets := tempHere(t)
	if out, err := shell(secrets, blocks[0]).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var nodes []*started
	for i := 1; i <= 3; i++ {
		dir := tempHere(t)
		if out, err := shell(dir, "cp -pr "+secrets+"/cluster .").Output(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		write(t, dir+"/cluster/node/groups.hcl", config)
		own := fmt.Sprintf("export DIARCHY_NAME=n%d DIARCHY_DATA_DIR=data DIARCHY_GOSSIP_BIND=%s%[1]d:7946 "+
			"DIARCHY_PEER_BIND=%[2]s%[1]d:7950 DIARCHY_CLIENT_BIND=%[2]s%[1]d:7960\n", i, network)
		nodes = append(nodes, startCommand(t, shell(dir, own+strings.Replace(blocks[1], "diarchy agent", "exec diarchy agent", 1))))
	}
	for _, n := range nodes {
		n.await(t, `(?s)the configuration is valid.*data +/`)
		if strings.Contains(n.output(), "warning") {
			t.Errorf("a node warns:\n%s", n.output())
		}
	}
	client, want := blocks[2], `(?s)n1 .*n2 .*n3 .*hello$`
	if _, err := exec.LookPath("curl"); err != nil {
		client = regexp.MustCompile(`curl .*`).ReplaceAllString(client, "diarchy kv get greeting --group orders")
	}
	if out, err := shell(secrets, client).Output(); err != nil || !regexp.MustCompile(want).MatchString(strings.TrimSpace(string(out))) {
		t.Errorf("%v:\n%s", err, out)
	}
	for _, n := range nodes {
		_ = n.cmd.Process.Kill()
		n.wait(t)
	}
}

// shell returns a command that runs lines as a user would, and stops at the first that fails.
func shell(dir, lines string) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", "exec 2>&1\n"+lines)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = append(os.Environ(), "no_proxy=*", "PATH="+filepath.Dir(binary)+string(os.PathListSeparator)+os.Getenv("PATH"))
	return cmd
}
