//go:build unix

package cli

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// These tests give today's nodes the data of a release's cluster that was killed under load. The script
// record-cluster.sh, beside the archives, says what is in it.

func TestKilledClusterOpens_python(t *testing.T) {
	all := promises.Releases(t)
	onKilledClusters(t, []string{all[0], all[len(all)-1]}, func(*killedCluster) {})
}

func TestKilledClusterReplacesDeadMember_long_python(t *testing.T) {
	onKilledClusters(t, promises.Releases(t), func(c *killedCluster) {
		c.replaceDeadMember()
		c.worksAtTodaysLevel()
	})
}

func TestKilledClusterReturnsWhole_long_python(t *testing.T) {
	onKilledClusters(t, promises.Releases(t), func(c *killedCluster) {
		c.start("n3")
		c.resolve("halted-raft", "--skip", "--i-accept-loss") // a restarted leader cannot prove that it never answered
		c.resolve("halted-vsr", "--upgrade", "counter@2")
		c.worksAtTodaysLevel()
	})
}

var killedKVGroups = []string{"raft", "raft-packed", "raft-wal", "raft-boltdb", "vsr"}

// A killedCluster is the recorded data of a release, and the nodes that run on it. Commands go to n1.
type killedCluster struct {
	t             *testing.T
	dir           string
	recordedLevel int
	addr, join    string
	nodes         map[string]string // the client address of each running node
}

// onKilledClusters starts the two nodes that were killed last, checks their data, and goes on with a function.
func onKilledClusters(t *testing.T, releases []string, then func(*killedCluster)) {
	if err := exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf").Run(); err != nil {
		t.Skipf("the recorded builds need Debian's python3-grpcio and python3-protobuf: %v", err)
	}
	t.Parallel()
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			c := &killedCluster{t: t, dir: tempHere(t), nodes: map[string]string{}}
			promises.Unpack(t, "cluster-"+release, c.dir)
			c.configure()
			c.recordedLevel = c.levelOf("n1")
			c.start("n1")
			c.start("n2")
			c.holdsAll()
			c.isHalted("halted-raft")
			c.isHalted("halted-vsr")
			for _, group := range killedKVGroups {
				c.retry("kv", "put", "before the level rises", "yes", "--group", group)
			}
			if now := c.levelOf("n1"); now != c.recordedLevel {
				t.Errorf("the level rose from %d to %d while a member was dead", c.recordedLevel, now)
			}
			then(c)
		})
	}
}

// replaceDeadMember resolves the halted groups first, because a new replica would halt too, and never catch up.
func (c *killedCluster) replaceDeadMember() {
	c.start("n4")
	c.prints(`(?m)^n4 .*alive`, "members")
	c.resolve("halted-raft", "--upgrade", "counter@2")
	c.resolve("halted-vsr", "--skip", "--i-accept-loss")
	if c.recordedLevel >= level.Drain {
		c.retry("node", "drain", "n3")
	} else {
		for _, group := range slices.Concat(killedKVGroups, []string{"halted-raft", "halted-vsr", "system"}) {
			c.replace(group)
		}
	}
}

func (c *killedCluster) worksAtTodaysLevel() {
	c.awaitLevel()
	c.holdsAll()
	c.haltedGroupsServe()
	for _, group := range killedKVGroups {
		c.retry("kv", "get", "before the level rises", "--group", group)
	}
	if c.recordedLevel >= level.Quotas {
		c.prints(`1(\.0)? GiB`, "group", "status", "vsr")
	}
	if c.has("signers") {
		c.firstBuildRuns()
	}
	if c.has("backups") {
		c.backupGoesOn()
	}
}

func (c *killedCluster) has(file string) bool {
	_, err := os.Stat(c.dir + "/" + file)
	return err == nil
}

func (c *killedCluster) expected(file string) string {
	return strings.TrimSpace(readAll(c.t, c.dir+"/expected/"+file))
}

// configure writes the configuration with which the data was recorded, and adds the plugin's fix.
func (c *killedCluster) configure() {
	sum := func(file string) string {
		s, err := filehash.SHA256(c.dir + "/plugin/" + file)
		if err != nil {
			c.t.Fatal(err)
		}
		return s
	}
	blocks := ""
	for name, file := range map[string]string{"counter": "counter.py", "counter@2": "fixed.py"} {
		blocks += fmt.Sprintf("plugin %q {\n path = %q\n sha256 = %q\n files = { \"diarchy.py\" = %q, \"fsm_pb2.py\" = %q }\n}\n",
			name, c.dir+"/plugin/"+file, sum(file), sum("diarchy.py"), sum("fsm_pb2.py"))
	}
	if c.has("signers") {
		blocks += fmt.Sprintf("deploy {\n signers_file = %q\n python = \"/usr/bin/python3\"\n}\n", c.dir+"/signers")
	}
	if c.has("backups") {
		blocks += continuousIn(c.dir)
	}
	write(c.t, c.dir+"/node.hcl", blocks)
}

func (c *killedCluster) start(name string) {
	a := addresses(c.t, 3)
	if name == "n1" {
		c.join, c.addr = a[0], a[2]
	}
	c.nodes[name] = a[2]
	start(c.t, nil, "agent", "-c", c.dir+"/node.hcl", "--name", name, "--data-dir", c.dir+"/"+name,
		"--gossip-bootstrap-expect", "3", "--gossip-timing", "local", "--gossip-join", c.join,
		"--gossip-bind", a[0], "--peer-bind", a[1], "--client-bind", a[2])
}

// try runs a command. It goes to n1, unless it has the flag --addr.
func (c *killedCluster) try(args ...string) (string, error) {
	if !slices.Contains(args, "--addr") {
		args = append(slices.Clip(args), "--addr", c.addr)
	}
	out, code := diarchy(c.t, args...)
	if code != 0 {
		return out, fmt.Errorf("exit code %d: %s", code, out)
	}
	return out, nil
}

// prints repeats a command until it succeeds with an output that matches a pattern.
func (c *killedCluster) prints(pattern string, args ...string) (out string) {
	c.t.Helper()
	eventually.NoError(c.t, fmt.Sprintf("%q prints %q", args, pattern), func() (err error) {
		if out, err = c.try(args...); err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = errors.New(out)
		}
		return err
	})
	return out
}

func (c *killedCluster) retry(args ...string) string {
	c.t.Helper()
	return c.prints("", args...)
}

// put repeats a write until it succeeds, and returns the command's number. A retry whose result has expired has succeeded too.
func (c *killedCluster) put(group, key, value string, header http.Header) (number string) {
	c.t.Helper()
	eventually.NoError(c.t, "group "+group+" takes a write", func() error {
		r, err := http.NewRequestWithContext(c.t.Context(), "PUT", "http://"+c.addr+"/v1/groups/"+group+"/kv/"+key, strings.NewReader(value))
		if err != nil {
			return err
		}
		r.Header = header
		a, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer a.Body.Close()
		number = a.Header.Get("Diarchy-Index")
		if a.StatusCode == http.StatusGone {
			var gone struct{ Index json.Number }
			err = json.NewDecoder(a.Body).Decode(&gone)
			number = gone.Index.String()
		} else if a.StatusCode/100 != 2 {
			err = errors.New(a.Status)
		}
		return err
	})
	return number
}

func (c *killedCluster) levelOf(node string) (l int) {
	found := regexp.MustCompile(`"format": *(\d+)`).FindStringSubmatch(readAll(c.t, c.dir+"/"+node+"/node.json"))
	if _, err := fmt.Sscan(found[1], &l); err != nil {
		c.t.Fatal(err)
	}
	return l
}

// awaitLevel waits until the cluster and all its groups are at today's level.
func (c *killedCluster) awaitLevel() {
	c.prints(fmt.Sprintf(`(?s)"level": %d,\s*"newest".*"behind": \[\]`, level.Max), "upgrade", "status", "-o", "json")
	for node := range c.nodes {
		eventually.True(c.t, node+" has today's level", func() bool { return c.levelOf(node) == level.Max })
	}
}

// holdsAll compares the groups that were under load with what the release has answered.
func (c *killedCluster) holdsAll() {
	c.t.Helper()
	for _, group := range killedKVGroups {
		list := c.holds(group, group)
		for _, addr := range c.nodes {
			c.prints(`\A`+regexp.QuoteMeta(list)+`\z`, "kv", "list", "--group", group, "--consistency", "stale", "--addr", addr)
		}
		again := c.put(group, "key-retried", "twice", http.Header{"Diarchy-Session": {"000102030405060708090a0b0c0d0e0f"}, "Diarchy-Seq": {"2"}})
		if want := c.expected(group + ".session"); again != want {
			c.t.Errorf(mark.Unsafe+"group %s has executed the retry of command %s as command %s", group, want, again)
		}
	}
	if c.has("signers") {
		c.holdsStock("deployed")
	}
}

// holds checks that a group has the keys of a recorded one, and returns its list of keys.
func (c *killedCluster) holds(group, recorded string) string {
	c.t.Helper()
	list := c.retry("kv", "list", "--group", group)
	var lines []string
	settled := sha256.New()
	for line := range strings.Lines(list) {
		line = strings.Join(strings.Fields(line), " ")
		lines = append(lines, line)
		if strings.HasPrefix(line, "key-") {
			fmt.Fprintln(settled, line)
		}
	}
	if fmt.Sprintf("%x", settled.Sum(nil)) != c.expected(recorded+".sha256") {
		c.t.Errorf(mark.Unsafe+"the keys of group %s do not have the recorded checksum:\n%s", group, list)
	}
	for _, line := range strings.Split(c.expected(recorded+".load"), "\n") {
		if !slices.Contains(lines, line) {
			c.t.Errorf(mark.Unsafe+"group %s lacks the acknowledged write %q", group, line)
		}
	}
	return list
}

// holdsStock allows for one command that was executed, but not acknowledged.
func (c *killedCluster) holdsStock(group string) {
	c.t.Helper()
	acknowledged := strings.Count(c.expected("deployed.load"), `"count"`)
	c.prints(fmt.Sprintf(`"count": ?(%d|%d)\b`, acknowledged, acknowledged+1), "query", group, `{"stock":{"item":"load"}}`)
	c.prints(`"count": ?7\b`, "query", group, `{"stock":{"item":"first build"}}`)
}

// isHalted checks that a group is still halted at its fourth command, with the state from before it.
func (c *killedCluster) isHalted(group string) {
	c.t.Helper()
	c.prints(`"total":6\b`, "query", group, "apples", "--consistency", "stale")
	eventually.NoError(c.t, group+" is halted", func() error {
		if out, _ := c.try("query", group, "apples"); !strings.Contains(out, "halted") {
			return errors.New(out)
		}
		return nil
	})
}

// resolve repeats its decision until the group serves, because an attempt that fails may have happened.
func (c *killedCluster) resolve(group string, how ...string) {
	c.t.Helper()
	eventually.NoError(c.t, group+" is resolved", func() error {
		_, failed := c.try(append([]string{"group", "resolve", group, "--at", "4"}, how...)...)
		if _, err := c.try("query", group, "apples"); err != nil {
			return errors.Join(failed, err)
		}
		return nil
	})
}

func (c *killedCluster) replace(group string) {
	c.t.Helper()
	eventually.NoError(c.t, "n4 has the place of n3 in "+group, func() error {
		_, failed := c.try("group", "replace", group, "n3", "n4")
		if peers, err := c.try("group", "peers", group); err != nil || regexp.MustCompile(`\bn3\b`).MatchString(peers) {
			return errors.Join(failed, err, errors.New(peers))
		}
		return nil
	})
}

func (c *killedCluster) haltedGroupsServe() {
	c.t.Helper()
	for _, group := range []string{"halted-raft", "halted-vsr"} {
		c.prints(`"total":6\b`, "query", group, "apples")
		c.retry("propose", group, `{"name":"pears","by":1}`)
	}
}

func (c *killedCluster) firstBuildRuns() {
	c.t.Helper()
	must(c.t, "deploy", "--back", "--group", "deployed", "--addr", c.addr, "--timeout", eventually.Patience.String())
	c.holdsStock("deployed")
	c.retry("propose", "deployed", `{"add":{"item":"later","count":1}}`)
}

// backupGoesOn restores from a continuous backup that the release has begun, and today's nodes have continued.
func (c *killedCluster) backupGoesOn() {
	c.t.Helper()
	for _, group := range []string{"raft-packed", "vsr"} {
		last := c.put(group, "last", "yes", http.Header{})
		eventually.NoError(c.t, "command "+last+" of "+group+" is archived", func() error {
			list := must(c.t, "backup", "list", "-c", c.dir+"/node.hcl")
			if !regexp.MustCompile(fmt.Sprintf(`(?m)^%s .* 0 to %s `, group, last)).MatchString(list) {
				return errors.New(list)
			}
			return nil
		})
		must(c.t, "backup", "restore", c.dir+"/backups", "--group", group, "--until", "latest", "--as", group+"-restored", "--addr", c.addr)
		c.holds(group+"-restored", group)
	}
}
