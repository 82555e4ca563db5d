//go:build unix

package cli

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// A node must open the data of each release. It writes to the data, restarts, and must open
// the data again. The script record.sh, beside the archives, creates the data: groups on
// every engine and log store. Each group has two snapshots, later log entries, and a
// session. From feature level 4 on there is also a group that has switched its engine and has locks.
func TestReleasedDataOpens(t *testing.T) {
	for _, release := range promises.Releases(t) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			dir := tempHere(t)
			promises.Unpack(t, "data-"+release, dir)
			flags, addr := soloFlags(t, dir+"/data")
			flags = append(flags, "--timing-heartbeat", "50ms", "--timing-election", "50ms")
			groups := []string{"raft-wal", "raft-boltdb", "raft-packed", "vsr"}

			p := start(t, nil, flags...)
			ready(t, addr)
			for _, group := range groups {
				holdsReleased(t, addr, group, "changed 32")
				knowsReleasedSession(t, addr, group)
				send(t, addr, "PUT", group, "key-10", "new", nil)
			}
			_ = p.cmd.Process.Signal(syscall.SIGTERM)
			p.wait(t)

			start(t, nil, flags...)
			ready(t, addr)
			for _, group := range groups {
				holdsReleased(t, addr, group, "new 35")
				knowsReleasedSession(t, addr, group)
			}
			if !slices.Contains([]string{"1c9bfe5", "c8593561", "be7e05d8"}, release) {
				passesReleasedLock(t, addr)
			}
			must(t, "upgrade", "finish", "--addr", addr)
			must(t, "group", "snapshot", "restore", "raft-wal", dir+"/backup", "--from-group", "vsr", "--confirm", "raft-wal", "--addr", addr)
			holdsReleased(t, addr, "raft-wal", "changed 32")
			if next := send(t, addr, "PUT", "raft-wal", "key-10", "newer", nil).Get("Diarchy-Index"); len(next) != 16 {
				t.Errorf("after the restore a command has number %s, not the microseconds since 1970", next)
			}
		})
	}
}

// A node goes on with the continuous backup of each release that has one, and both parts of it can be restored.
func TestReleasedArchiveGoesOn_extended(t *testing.T) {
	for _, release := range releasesWithSQL(t) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			dir := tempHere(t)
			promises.Unpack(t, "data-"+release, dir)
			flags, addr := soloFlags(t, dir+"/data")
			flags = append(flags, "-c", write(t, dir+"/node.hcl", continuousIn(dir)), "--timing-heartbeat", "50ms", "--timing-election", "50ms")
			groups := []string{"raft-wal", "vsr"}

			start(t, nil, flags...)
			ready(t, addr)
			for _, group := range groups {
				send(t, addr, "PUT", group, "key-10", "new", nil)
			}
			awaitArchived(t, dir, 35, groups)
			must(t, "upgrade", "finish", "--addr", addr)
			for _, group := range groups {
				for until, key10 := range map[string]string{"34": "changed 32", "latest": "new 35"} {
					as := group + "-" + until
					must(t, "backup", "restore", dir+"/backups", "--group", group, "--until", until, "--as", as, "--addr", addr)
					holdsReleased(t, addr, as, key10)
				}
			}
		})
	}
}

// awaitArchived waits until the continuous backup in a directory has the commands of some groups up to a number.
func awaitArchived(t *testing.T, dir string, number int, groups []string) {
	t.Helper()
	eventually.NoError(t, "the commands are archived", func() error {
		list := must(t, "backup", "list", "-c", dir+"/node.hcl")
		for _, group := range groups {
			if !regexp.MustCompile(fmt.Sprintf(`(?m)^%s .* 0 to %d `, group, number)).MatchString(list) {
				return errors.New(list)
			}
		}
		return nil
	})
}

// holdsReleased checks the values and revisions of all keys that record.sh has written to a
// group. The expected value and revision of key-10 are in the argument key10.
func holdsReleased(t *testing.T, addr, group, key10 string) {
	t.Helper()
	want := []string{"KEY VALUE REVISION", "key-10 " + key10}
	for i := 12; i < 40; i++ {
		want = append(want, fmt.Sprintf("key-%d value %d %d", i, i, i-8))
	}
	want = append(want, "retried twice 34")
	var got []string
	for line := range strings.Lines(must(t, "kv", "list", "--group", group, "--addr", addr)) {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	if !slices.Equal(got, want) {
		t.Errorf("group %s has\n%q\nexpected\n%q", group, got, want)
	}
}

// knowsReleasedSession repeats a command that a session has executed at the earlier
// release. The group must recognise the retry.
func knowsReleasedSession(t *testing.T, addr, group string) {
	t.Helper()
	again := send(t, addr, "PUT", group, "retried", "twice", map[string]string{
		"Diarchy-Session": "000102030405060708090a0b0c0d0e0f", "Diarchy-Seq": "2"})
	if again.Get("Diarchy-Duplicate") != "true" {
		t.Errorf("group %s executed a command of the session again", group)
	}
}

// passesReleasedLock closes the session that took a lock at the earlier release. Its key must
// go, and the call that has waited since then must get the lock.
func passesReleasedLock(t *testing.T, addr string) {
	t.Helper()
	has := func(want string) {
		t.Helper()
		words := strings.Fields(must(t, "kv", "list", "--group", "switched", "--addr", addr))
		words = slices.DeleteFunc(words, func(w string) bool { return !slices.Contains([]string{"lock", "owned", "holder", "waiter"}, w) })
		if got := strings.Join(words, " "); got != want {
			t.Errorf("the keys and values of group switched are %q, expected %q", got, want)
		}
	}
	has("lock holder owned holder")
	sendTo(t, addr, "DELETE", "switched", "sessions/000102030405060708090a0b0c0d0e0f", "", nil)
	sendTo(t, addr, "GET", "switched", "sessions/101112131415161718191a1b1c1d1e1f/calls/2", "", nil)
	has("lock waiter")
}

func send(t *testing.T, addr, method, group, key, value string, header map[string]string) http.Header {
	t.Helper()
	return sendTo(t, addr, method, group, "kv/"+key, value, header)
}

func sendTo(t *testing.T, addr, method, group, path, body string, header map[string]string) http.Header {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+"/v1/groups/"+group+"/"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for k, v := range header {
		r.Header.Set(k, v)
	}
	a, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Body.Close()
	if b, _ := io.ReadAll(a.Body); a.StatusCode/100 != 2 {
		t.Fatalf("group %s: %s %s", group, a.Status, b)
	}
	return a.Header
}
