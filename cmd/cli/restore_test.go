//go:build unix

package cli

import (
	"regexp"
	"strings"
	"testing"
)

// restoreScript returns a function that runs a command line against a new cluster. DIR is a temporary directory.
func restoreScript(t *testing.T, engine string) func(code int, want, line string) {
	dir, addr := tempHere(t), agents(t, engine).Nodes[0].ClientAddr()
	return func(code int, want, line string) {
		t.Helper()
		args := append(strings.Fields(strings.ReplaceAll(line, "DIR", dir)), "--addr", addr)
		if out, got := diarchy(t, args...); got != code || !regexp.MustCompile(want).MatchString(out) {
			t.Fatalf("%s: exit %d, expected %d and %s:\n%s", line, got, code, want, out)
		}
	}
}

func TestBackupRestoreSucceedsOnlyWithThatBackup_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		expect := restoreScript(t, engine)
		expect(0, "", "kv put a first --group orders")
		expect(0, "", "backup save DIR/first")
		expect(0, "", "kv put a second --group orders")
		expect(0, "", "backup save DIR/second")
		expect(1, "(?s)kept +orders.*--confirm", "backup restore DIR/first")
		expect(0, "restored +orders: its former state, up to command 2, is kept in .*before-restore-", "backup restore DIR/first --confirm orders")
		expect(0, "", "kv put b later --group orders")
		expect(0, "skipped +orders", "backup restore DIR/first")
		expect(1, "kept +orders", "backup restore DIR/second")
		expect(0, "first", "kv get a --group orders")
		expect(0, "later", "kv get b --group orders")
	})
}

func TestRestoreNamesTheFlagThatItNeeds_extended(t *testing.T) {
	expect := restoreScript(t, "vsr")
	expect(0, "", "group create cache --engine vsr --durability memory --replicas 1")
	expect(0, "", "kv put a cached --group cache")
	expect(0, "", "kv put a ordered --group orders")
	expect(0, "", "group snapshot save orders DIR/orders")
	expect(0, "", "backup save DIR/all")
	const restore = "group snapshot restore cache DIR/orders --confirm cache"
	expect(1, "--from-group orders", restore)
	expect(1, "keeps nothing on disk.*--i-accept-loss", restore+" --from-group orders")
	expect(0, "NOT kept", restore+" --from-group orders --i-accept-loss")
	expect(1, "failed +cache.*--i-accept-loss", "backup restore DIR/all --group cache --confirm cache")
	expect(0, "NOT kept", "backup restore DIR/all --group cache --confirm cache --i-accept-loss")
	expect(0, "cached", "kv get a --group cache")
}

func TestCatalogueIsNotRestoredWithoutItsPrograms(t *testing.T) {
	withWalletInGo(t, func(m *mall) {
		m.expect("group snapshot save system "+m.dir+"/system", "")
		m.expect("backup save "+m.dir+"/all", "")
		m.expect("group destroy wallet --confirm wallet", "destroyed")
		m.expect("group snapshot restore system "+m.dir+"/system --confirm system", "failure: .*deploy.*nothing was changed")
		m.expect("backup restore "+m.dir+"/all", "created wallet")
		m.expect(`propose wallet {"pay":{"Amount":0}}`, `\b700\n`)
	})
}

func TestGroupForARestoreAwaitsIt_extended(t *testing.T) {
	expect := restoreScript(t, "raft")
	expect(0, "", "kv put a saved --group orders")
	expect(0, "", "group snapshot save orders DIR/orders")
	for group, how := range map[string]string{"plain": "", "copied": " --from orders"} {
		expect(0, "", "group create "+group+" --replicas 1 --for-restore"+how)
		expect(1, "has not loaded the data", "kv put a early --timeout 3s --group "+group)
		expect(0, "is restored", "group snapshot restore "+group+" DIR/orders --from-group orders --confirm "+group)
		expect(0, "saved", "kv get a --group "+group)
	}
}
