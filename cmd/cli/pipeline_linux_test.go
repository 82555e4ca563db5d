package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A team has the clusters "staging" and "production" of docs/developing/staging-and-ci.md.
type team struct {
	*reader
	secrets string
}

// startCluster starts three nodes from the files of 'diarchy init'.
func (m *team) startCluster(name string) {
	network, dir := ownNetwork(), filepath.Join(m.tmp, name)
	must(m.t, "init", dir, "--join", network+"1", "--join", network+"2", "--join", network+"3")
	write(m.t, dir+"/node/deploy.hcl", fmt.Sprintf("deploy {\n signers_file = %q\n}\n", m.tmp+"/signers"))
	for i := 1; i <= 3; i++ {
		m.start(fmt.Sprintf("DIARCHY_NAME=n%d DIARCHY_DATA_DIR=%s/data%[1]d DIARCHY_GOSSIP_BIND=%[3]s%[1]d:7946 DIARCHY_PEER_BIND=%[3]s%[1]d:7950 "+
			"DIARCHY_CLIENT_BIND=%[3]s%[1]d:7960 exec diarchy agent -c %[2]s/node --gossip-bootstrap-expect 3", i, dir, network))
	}
	client := filepath.Join(m.secrets, name)
	m.check(os.CopyFS(client, os.DirFS(dir+"/client")))
	write(m.t, client+"/addr", network+"1:7960\n")
	for i := 1; i <= 3; i++ {
		must(m.t, "ready", "--wait", "--timeout", "2m", "--addr", fmt.Sprint(network, i, ":7960"), "--ca-file", client+"/ca.pem", "--token-file", client+"/token")
	}
}

// on runs the page's function of that name in the author's project.
func (m *team) on(line, output string) {
	m.t.Helper()
	m.run(". ci/lib.sh; on "+line, output)
}

// job runs a script of the page in a new clone, with an empty home and only the given secrets. It returns the clone.
func (m *team) job(script, variables, secrets, artifacts, output string) string {
	m.t.Helper()
	home := tempHere(m.t)
	m.run(fmt.Sprintf("(unset SIGNING_KEY BACKUPS; export HOME=%s SECRETS=%[1]s/secrets %s; mkdir $SECRETS && (cd %s && cp -r %s $SECRETS) && "+
		"git clone -q -c core.autocrlf=true . ~/src && cd ~/src && for f in %s; do cp $f .; done && sh ci/%s.sh && test -z \"$(git status --porcelain)\")",
		home, variables, m.secrets, secrets, artifacts, script), output)
	return home + "/src"
}

func (m *team) stage(output string) string {
	m.t.Helper()
	return m.job("stage", fmt.Sprintf("SIGNING_KEY=%s/key BACKUPS=%[1]s/backups", m.tmp), "staging production-read", "", "cluster … at …\nrestored …orders\n"+output)
}

// checkMistakes expects the page's scripts to fail before they change a cluster.
func (m *team) checkMistakes() {
	m.t.Helper()
	m.run(`mkdir ../none && echo corrupt >../none.backup && for b in ../none ../none.backup; do BACKUPS=$b sh ci/stage.sh && exit 1; done; true`, "")
	m.on("staging group status orders", "")
	m.run(`sed 's/^group=orders/group=ordres/' ci/release.sh | sh || echo refused`, "…no such group…\nrefused")
	m.on("production group status ordres", "Error: …")
	const withoutAddress = `(. ci/lib.sh; export DIARCHY_ADDR=$(cat $SECRETS/production/addr); on nameless group list) || echo refused`
	m.run(`cp -r $SECRETS/production $SECRETS/nameless && : >$SECRETS/nameless/addr; `+withoutAddress, "…is missing or empty\nrefused")
	m.run(`rm $SECRETS/nameless/addr; `+withoutAddress, "…is missing or empty\nrefused")
}

// release commits the author's files, and runs the three jobs.
func (m *team) release(output string) {
	m.t.Helper()
	m.run("git add -A && git -c user.name=ann -c user.email=ann@example.com commit -q --allow-empty -m change", "")
	m.run(`rm -f "$BACKUPS"/*`, "")
	m.on(`production backup save "$BACKUPS"`, "")
	m.job("check", "", "production-read", "", "Fit to be replicated…")
	staged := m.stage(output)
	m.job("release", "", "production", staged+"/orders.build", output)
	for _, cluster := range []string{"staging", "production"} {
		m.on(fmt.Sprintf("%s plugin fetch orders --out %s/fetched && cmp %[2]s/fetched %s/orders.build", cluster, m.tmp, staged), "")
	}
	m.on(`production deploy . --group orders --key "$SIGNING_KEY"`, "…nothing to do") // the author's directory gives the same bytes
}

// asApplication runs a command with the token "api" of one cluster, against that or the other.
func (m *team) asApplication(cluster, tokenOf, line, output string) {
	m.t.Helper()
	m.run(fmt.Sprintf(`diarchy %s --addr "$(cat $SECRETS/%s/addr)" --ca-file $SECRETS/%[2]s/ca.pem --token-file $SECRETS/api-%s.token`, line, cluster, tokenOf), output)
}

func TestStagingAndCIPage_long(t *testing.T) {
	m := &team{reader: newReader(t, "go")}
	m.secrets = filepath.Join(m.tmp, "secrets")
	caches, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE").Output()
	m.check(err)
	cache, modules, _ := strings.Cut(strings.TrimSpace(string(caches)), "\n")
	// With -trimpath, all clones share their compiled packages.
	m.env = append(m.env, "GOCACHE="+cache, "GOMODCACHE="+modules, "GOFLAGS=-trimpath", "CGO_ENABLED=0",
		"SECRETS="+m.secrets, "SIGNING_KEY="+m.tmp+"/key", "BACKUPS="+m.tmp+"/backups")
	keygen(t, m.tmp+"/key", "")
	write(t, m.tmp+"/signers", "orders "+readAll(t, m.tmp+"/key.pub"))
	m.startCluster("staging")
	m.startCluster("production")
	m.newProject("orders")
	m.run(`git init -q && mkdir ci "$BACKUPS" && cp ../signers ci`, "")

	// Each command of a reader has its own shell, which lacks the page's functions.
	page := regexp.MustCompile(`(?m)^\$ on `).ReplaceAllString(manualPage(t, "developing/staging-and-ci"), "$$ . ci/lib.sh; on ")
	page, fetching, _ := strings.Cut(page, "If your CI keeps no artifacts")
	write(t, m.tmp+"/production/node/backup.hcl", fmt.Sprintf("backup {\n schedule = \"0 3 * * *\"\n to = %q\n}\n", m.tmp+"/backups")) // after the nodes have started
	m.follow(strings.Replace(page, "-c production/node", "-c ../production/node", 1))
	m.on(`production propose orders '`+addApple+`'`, "")
	m.on("production-read deploy . --group orders --key $SIGNING_KEY >/dev/null 2>&1 || echo denied", "denied")

	m.release("…nothing to do")
	edit(t, m.dir+"/machine/machine.go", `Version: "1"`, `Version: "2"`)
	m.asApplication("production", "production", `propose orders '`+addApple+`'`, `…"count":2…`)
	m.release("group orders runs orders@2+…")
	m.stage("group orders runs orders@2+…\n…nothing to do") // the backup is from before that release

	const stock = `query orders '{"stock":{"item":"apples"}}'`
	m.asApplication("staging", "staging", stock, `…"count":2…`)
	m.asApplication("staging", "production", stock, "Error: …token…")
	m.on("staging consumer list orders -o json", `…"events": 0,`+"\n"+`…"rewound": false…`)
	m.on("production group limits orders", "idempotency keys: 3000000…")
	m.follow(fetching)
	m.run(`(unset GOFLAGS CGO_ENABLED; make build) && tail -c "$(wc -c <orders)" orders.build | cmp - orders`, "")
	m.checkMistakes()
	m.run(`test "$(git ls-files | wc -l)" -lt 20`, "")
}
