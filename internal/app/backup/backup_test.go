package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func newKey(t *testing.T) *age.X25519Identity {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// TestSaveAndRead saves a cluster and reads the file back, plain and encrypted.
func TestSaveAndRead(t *testing.T) {
	key := newKey(t)
	for name, o := range map[string]SaveOptions{"plain": {}, "encrypted": {Recipients: []age.Recipient{newKey(t).Recipient(), key.Recipient()}}} {
		t.Run(name, func(t *testing.T) {
			c := newCluster("zoo", "orders", "aaa")
			var file bytes.Buffer
			mustSave(t, c, &file, o)
			if encrypted := !strings.Contains(file.String(), "state of orders"); encrypted != (name == "encrypted") {
				t.Fatalf("encrypted: %v", encrypted)
			}
			var order []string
			sum, err := Read(&file, []age.Identity{key}, func(g service.GroupInfo, r io.Reader) error {
				b, err := io.ReadAll(r)
				if string(b) != c.state(g.Name) {
					t.Errorf("group %s has the state %q", g.Name, b)
				}
				order = append(order, g.Name)
				return err
			})
			if err != nil || sum.Missing() != nil {
				t.Fatal(err, sum.Missing())
			}
			if want := []string{"system", "aaa", "orders", "zoo"}; !slices.Equal(order, want) {
				t.Errorf("groups %v, want %v", order, want)
			}
		})
	}
}

// TestPlainTextStaysNowhere: an encrypted backup is for a place that others can read. If the
// process is killed during the backup, no group's data may remain there as plain text.
func TestPlainTextStaysNowhere(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not remove open files")
	}
	c, dir := newCluster("orders", "users"), Dir(t.TempDir())
	c.onBackup = func(string) {
		if files, _ := filepath.Glob(dir.Location("*group*")); files != nil {
			t.Errorf("these files have plain text: %v", files)
		}
	}
	if _, _, err := SaveTo(t.Context(), c, dir, SaveOptions{Recipients: []age.Recipient{newKey(t).Recipient()}}); err != nil {
		t.Fatal(err)
	}
}

// TestUnreadableFiles: the error of Read says whether a file is cut off, damaged, or encrypted for
// another key.
func TestUnreadableFiles(t *testing.T) {
	key := newKey(t)
	c := newCluster("orders")
	c.groups["orders"].state = strings.Repeat("0123456789", 20_000) // several blocks of encryption
	var plain, secret bytes.Buffer
	mustSave(t, c, &plain, SaveOptions{})
	mustSave(t, c, &secret, SaveOptions{Recipients: []age.Recipient{key.Recipient()}})
	read := func(b []byte, keys ...age.Identity) error {
		_, err := Read(bytes.NewReader(b), keys, nil)
		return err
	}
	for name, whole := range map[string][]byte{"plain": plain.Bytes(), "encrypted": secret.Bytes()} {
		if err := read(whole, key); err != nil {
			t.Fatal(err)
		}
		for n := 1; n < len(whole)-1024; n += 1777 {
			if err := read(whole[:n], key); !errors.Is(err, ErrCutOff) {
				t.Errorf("%s, cut after %d of %d bytes: %v", name, n, len(whole), err)
			}
		}
		for _, at := range []int{700, 100_000} {
			bad := bytes.Clone(whole)
			bad[at] ^= 4
			if err := read(bad, key); !errors.Is(err, ErrDamaged) {
				t.Errorf("%s, damaged at %d: %v", name, at, err)
			}
		}
	}
	if err := read(secret.Bytes()); !errors.Is(err, ErrNoKey) {
		t.Errorf("without a key: %v", err)
	}
	if err := read(secret.Bytes(), newKey(t)); !errors.Is(err, ErrWrongKey) {
		t.Errorf("with another key: %v", err)
	}
	if err := read(bytes.Repeat([]byte("no backup "), 1000)); err == nil || !strings.Contains(err.Error(), "not a backup") {
		t.Errorf("another file: %v", err)
	}
	broken := io.MultiReader(bytes.NewReader(plain.Bytes()[:50_000]), failingReader{})
	if _, err := Read(broken, nil, nil); !errors.Is(err, os.ErrPermission) || errors.Is(err, ErrDamaged) {
		t.Errorf("a disk error: %v", err)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, os.ErrPermission }

// TestGroupsThatCannotBeSaved: one group has no leader, and another is destroyed during the
// backup. The other groups are saved. Only the group without a leader makes the backup
// incomplete.
func TestGroupsThatCannotBeSaved(t *testing.T) {
	c := newCluster("gone", "lost", "orders")
	c.onBackup = func(group string) {
		if group == "gone" {
			_ = c.DestroyGroup(t.Context(), "gone", "gone")
		}
	}
	dir := Dir(t.TempDir())
	save := func() (File, *Summary) {
		t.Helper()
		f, sum, err := SaveTo(t.Context(), c, dir, SaveOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return f, sum
	}
	c.groups["lost"].err = engine.ErrNoQuorum.Because("no leader")
	f, sum := save()
	if err := sum.Missing(); err == nil || err.Error() != "group lost: no leader" || f.Complete {
		t.Errorf("missing: %v, complete: %v", err, f.Complete)
	}
	files, err := dir.List(t.Context())
	if _, ok := Newest(files); ok || err != nil || len(files) != 1 {
		t.Errorf("an incomplete backup counts as complete: %v, %v", files, err)
	}
	c.groups["lost"].err = nil
	if f, _ = save(); !f.Complete {
		t.Error("the next backup is incomplete too")
	}
	if left, _ := filepath.Glob(string(dir) + "/*.partial"); left != nil {
		t.Errorf("left behind: %v", left)
	}
}
