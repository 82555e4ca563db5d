package programs_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/framework/engine"
	. "github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/signed"
	"github.com/diarchy/diarchy/storage"
	"golang.org/x/crypto/ssh"
)

const ann, bob = signed.Key("ann"), signed.Key("bob")

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var twoSystems = Build{Name: "orders", Version: "1.2", Language: Native, Files: []File{FileOf("linux/amd64", []byte("one")), FileOf("linux/arm64", []byte("other"))}}

// Logs have the name, and backups the signature, so neither may ever change.
func TestStatementAndNameStay(t *testing.T) {
	const want = "diarchy program 1\nname orders\nversion 1.2\nlanguage native\n" +
		"file linux/amd64 3 7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed\n" +
		"file linux/arm64 5 d9298a10d1b0735837dc4bd85dac641b0f3cef27a47e5d53a54f2f3f5b2fcffa\n"
	if got := string(twoSystems.Statement()); got != want || twoSystems.Machine() != "deployed:orders@1.2+aba832dd44d360bdc2446bba5063df6d" {
		t.Errorf("%s is %s", twoSystems.Machine(), got)
	}
}

func TestEachSystemGetsItsFile(t *testing.T) {
	for system, want := range map[string]string{"linux/amd64": "one", "linux/arm64": "other", "linux/riscv64": ""} {
		var got strings.Builder
		err := Bundle{Head: Head{Build: twoSystems}, Content: strings.NewReader("oneother")}.Extract(&got, system)
		if got.String() != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v", system, &got, err)
		}
	}
}

func TestWrongBuildsAreNotSigned(t *testing.T) {
	for i, spoil := range []func(*Build){
		func(b *Build) { b.Name = ".." }, func(b *Build) { b.Name = "a/b" }, func(b *Build) { b.Name = "a\n" },
		func(b *Build) { b.Version = "1\nlanguage native" }, func(b *Build) { b.Language = "sh" }, func(b *Build) { b.Language = Python },
		func(b *Build) { b.Files = nil }, func(b *Build) { b.Files[1].System = "linux/amd64" }, func(b *Build) { b.Files[0].System = AnySystem },
		func(b *Build) { b.Files[0].Bytes = -1 }, func(b *Build) { b.Files[0].Bytes = BytesMax }, func(b *Build) { b.Files[0].SHA256 = "../x" },
	} {
		b := twoSystems
		b.Files = append([]File{}, b.Files...)
		spoil(&b)
		if _, err := Sign(b, ann.Signer()); err == nil {
			t.Errorf("case %d was signed: %+v", i, b)
		}
	}
}

func TestSignaturesAreThoseOfSSHKeygen(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip(err)
	}
	keygen := func(args ...string) string {
		t.Helper()
		cmd := exec.Command("ssh-keygen", args...)
		cmd.Stdin = bytes.NewReader(twoSystems.Statement())
		out, err := cmd.Output()
		check(t, err)
		return string(out)
	}
	for _, kind := range [][]string{{"ed25519"}, {"ecdsa"}, {"rsa", "-b", "2048"}} {
		key := filepath.Join(t.TempDir(), "key")
		keygen(append([]string{"-q", "-N", "", "-f", key, "-t"}, kind...)...)
		check(t, os.WriteFile(key+".signers", []byte(`stock,ord* namespaces="diarchy-*" `+keygen("-y", "-f", key)), 0o600))
		private, _ := os.ReadFile(key)
		signer, err := ssh.ParsePrivateKey(private)
		check(t, err)
		ours, err := Sign(twoSystems, signer)
		check(t, errors.Join(err, os.WriteFile(key+".sig", []byte(ours.Signature), 0o600)))
		if said := keygen("-Y", "verify", "-f", key+".signers", "-I", "orders", "-n", Namespace, "-s", key+".sig"); !strings.Contains(said, ours.Key()) {
			t.Errorf("ssh-keygen says %q of the key %s", said, ours.Key())
		}
		signers, err := ReadSigners(key + ".signers")
		check(t, err)
		for namespace, counts := range map[string]bool{Namespace: true, "git": false} {
			theirs := Head{Build: twoSystems, Signature: keygen("-Y", "sign", "-f", key, "-n", namespace)}
			b, err := Read(Bundle{Head: theirs, Content: strings.NewReader("")}.Reader())
			if (err == nil && signers.Check(b.Head) == nil) != counts {
				t.Errorf("%s, for %s: %v", kind, namespace, err)
			}
		}
	}
}

func TestSecurityKeysSignWithAndWithoutATouch(t *testing.T) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	curve, err := ssh.NewSignerFromKey(private)
	check(t, err)
	for _, token := range []signed.Token{{Inner: ann.Signer()}, {Inner: curve}, {Inner: ann.Signer(), Touched: true}, {Inner: curve, Touched: true}} {
		head, err := Sign(twoSystems, token)
		check(t, err)
		b, err := Read(Bundle{Head: head, Content: strings.NewReader("")}.Reader())
		check(t, err)
		if b.IsUntouched() == token.Touched || b.Key() != head.Key() {
			t.Errorf("%s, touched: %t: read as untouched: %t, by %s", token.PublicKey().Type(), token.Touched, b.IsUntouched(), b.Key())
		}
		head.Version = "2"
		if _, err := Read(Bundle{Head: head, Content: strings.NewReader("")}.Reader()); err == nil {
			t.Errorf("%s, touched: %t: the signature counts for another build", token.PublicKey().Type(), token.Touched)
		}
		if _, err := exec.LookPath("ssh-keygen"); err != nil {
			continue
		}
		file := filepath.Join(t.TempDir(), "sig")
		check(t, os.WriteFile(file, []byte(head.Signature), 0o600))
		keygen := exec.Command("ssh-keygen", "-Y", "check-novalidate", "-n", Namespace, "-s", file)
		keygen.Stdin = bytes.NewReader(twoSystems.Statement())
		if said, err := keygen.CombinedOutput(); err != nil {
			t.Errorf("ssh-keygen refuses it: %s", said)
		}
	}
}

func TestSigners(t *testing.T) {
	head, err := Sign(twoSystems, ann.Signer())
	check(t, err)
	const allows, forbids, wrong = "allows", "forbids", "line 2"
	for line, want := range map[string]string{
		ann.Line("orders"): allows, ann.Line("*"): allows, ann.Line(`"stock,order?"`): allows, ann.Line("  orders\t"): allows,
		ann.Line(`orders namespaces="git,diarchy-program"`): allows, bob.Line("orders") + ann.Line("orders"): allows,
		"": forbids, bob.Line("orders"): forbids, ann.Line("stock"): forbids, ann.Line("order"): forbids, ann.Line("Orders"): forbids,
		ann.Line("*,!orders"): forbids, ann.Line("# orders"): forbids, ann.Line(`orders namespaces="git"`): forbids,
		ann.Line("orders cert-authority"): wrong, ann.Line("orders, stock"): wrong,
		ann.Line("orders stock"): wrong, ann.Line("[a-z]*"): wrong, ann.Line(""): wrong, ann.Line("orders")[:40]: wrong,
		ann.Line(`orders valid-before="20200101"`): forbids, ann.Line(`orders valid-after="299901011200Z"`): forbids,
		ann.Line(`orders valid-after="20200101Z",valid-before="29990101120000"`): allows,
		ann.Line(`orders valid-before="soon"`):                                   wrong, ann.Line(`orders valid-before="00010101Z"`): wrong,
		ann.Line(`orders valid-before="20200101",valid-before="29990101"`): wrong,
	} {
		got := forbids
		if s, err := ParseSigners("# who deploys\n" + line); err != nil {
			got, _, _ = strings.Cut(err.Error(), ":")
		} else if s.Check(head) == nil {
			got = allows
		}
		if got != want {
			t.Errorf("%q %s, expected: %s", line, got, want)
		}
	}
}

func TestUnknownLineOfSignersAllowsNothing(t *testing.T) {
	file := filepath.Join(t.TempDir(), "signers")
	check(t, os.WriteFile(file, []byte(bob.Line("orders cert-authority")+ann.Line("orders")), 0o600))
	s, err := ReadSigners(file)
	check(t, err)
	head, err := Sign(twoSystems, ann.Signer())
	check(t, err)
	check(t, s.Check(head))
	head, err = Sign(twoSystems, bob.Signer())
	check(t, err)
	if err := s.Check(head); err == nil || !strings.Contains(err.Error(), "ignored line 1") {
		t.Errorf("the key in the unknown line: %v", err)
	}
}

type shop struct {
	*Store
	dir  string
	room service.Room
}

func newShop(t *testing.T) *shop {
	s := &shop{dir: filepath.Join(t.TempDir(), "programs")}
	s.Store = NewStore(storage.OS, s.dir, func() (Signers, error) { return ann.Allowed("orders"), nil }, func() service.Room { return s.room })
	return s
}

func (s *shop) put(ctx context.Context, group string, r io.Reader) error {
	b, err := Read(r)
	if err != nil {
		return err
	}
	return s.Put(ctx, group, b)
}

func (s *shop) files() []string {
	names, _ := filepath.Glob(filepath.Join(s.dir, "*"))
	return names
}

func TestOnlyWhatWasSignedIsKept(t *testing.T) {
	s := newShop(t)
	good, machine := ann.Bundle("orders", "1", "a program")
	stranger, _ := bob.Bundle("orders", "1", "a program")
	otherName, _ := ann.Bundle("stock", "1", "a program")
	change := func(b []byte, from, to string) []byte { return bytes.Replace(b, []byte(from), []byte(to), 1) }
	wrong := [][]byte{
		stranger, otherName, change(otherName, "stock", "orders"), change(good, `"version":"1"`, `"version":"2"`), change(good, ThisSystem, "plan9/386"),
		change(good, `"signature"`, `"none"`), change(good, "a program", "a pr0gram"), bytes.Repeat([]byte(" "), 1<<20),
	}
	for n := range good {
		wrong = append(wrong, good[:n])
	}
	for _, b := range wrong {
		if err := s.put(t.Context(), "shop", bytes.NewReader(b)); err == nil || len(s.files()) > 0 {
			t.Fatalf("%.600q: %v, and the files %v", b, err, s.files())
		}
	}
	check(t, s.put(t.Context(), "shop", bytes.NewReader(good)))
	if err := s.put(t.Context(), "shop", bytes.NewReader(good[:len(good)-1])); err == nil {
		t.Error("a second copy was cut off, and taken")
	}
	var kept bytes.Buffer
	check(t, s.With(Ref{"shop", machine}, func(b Bundle) error { _, err := b.WriteTo(&kept); return err }))
	if _, err := s.Head(Ref{"another", machine}); !bytes.Equal(kept.Bytes(), good) || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the store has %q, and for another group: %v", &kept, err)
	}
}

func TestChangedFileIsDeleted(t *testing.T) {
	good, machine := ann.Bundle("orders", "1", "a program")
	another, _ := ann.Bundle("orders", "1", "another program")
	for _, onDisk := range [][]byte{another, good[:len(good)-1], good[:9], bytes.Replace(good, []byte("a program"), []byte("a pr0gram"), 1)} {
		s := newShop(t)
		check(t, s.put(t.Context(), "shop", bytes.NewReader(good)))
		check(t, os.WriteFile(s.files()[0], onDisk, 0o600))
		if err := s.With(Ref{"shop", machine}, func(b Bundle) error { return b.Extract(io.Discard, ThisSystem) }); !errors.Is(err, ErrDamaged) || len(s.files()) > 0 {
			t.Errorf("%q: %v, and the files %v", onDisk, err, s.files())
		}
	}
}

// meanwhile calls a function before each byte.
type meanwhile struct {
	io.Reader
	do func()
}

func (m meanwhile) Read(p []byte) (int, error) {
	m.do()
	return iotest.OneByteReader(m.Reader).Read(p)
}

func TestUploadEndsAtTheReserveOrItsDeadline(t *testing.T) {
	good, _ := ann.Bundle("orders", "1", "a program")
	for _, want := range []error{engine.ErrNoRoom, engine.ErrDeadline} {
		s := newShop(t)
		ctx, cancel := context.WithCancel(t.Context())
		err := s.put(ctx, "shop", meanwhile{bytes.NewReader(good), func() {
			if len(s.files()) > 0 && want == engine.ErrNoRoom {
				s.room = service.Room{Size: 100, Free: 10, Reserve: 10}
			} else if len(s.files()) > 0 {
				cancel()
			}
		}})
		if cancel(); !errors.Is(err, want) || len(s.files()) > 0 {
			t.Errorf("%v, and the files %v; expected %v", err, s.files(), want)
		}
	}
}

func TestProgramNeedsRoomForTheCopyThatRuns(t *testing.T) {
	program := strings.Repeat("p", 10_000)
	bundle, _ := ann.Bundle("orders", "1", program)
	s := newShop(t)
	s.room = service.Room{Size: 100_000, Free: 16_000, Reserve: 1_000}
	if err := s.put(t.Context(), "shop", bytes.NewReader(bundle)); !errors.Is(err, engine.ErrNoRoom) {
		t.Errorf("got %v", err)
	}
}

func TestSweep(t *testing.T) {
	s := newShop(t)
	good, machine := ann.Bundle("orders", "1", "a program")
	put := func() bool { return s.put(t.Context(), "shop", bytes.NewReader(good)) == nil }
	yes, no := func() bool { return true }, func() bool { return false }
	need := func(refs ...Ref) func() []Ref { return func() []Ref { return refs } }
	check(t, s.put(t.Context(), "shop", meanwhile{bytes.NewReader(good), func() { check(t, s.Sweep(need(), 0, yes)) }}))
	check(t, errors.Join(s.Sweep(need(Ref{"shop", machine}), 0, yes), s.Sweep(need(Ref{Group: "shop"}), 0, yes), s.Sweep(need(), 1<<60, yes), s.Sweep(need(), 0, no)))
	if len(s.files()) != 1 || s.Sweep(need(), 0, put) != nil || len(s.files()) != 1 {
		t.Fatal("a program is gone that was needed, or new, or has just come again")
	}
	if check(t, s.Sweep(need(Ref{"another", machine}), 0, yes)); len(s.files()) > 0 {
		t.Error("a program stays that nobody needs")
	}
	check(t, s.Sweep(func() []Ref { t.Error("an empty store asks what is needed"); return nil }, 0, yes))
}

func FuzzRead(f *testing.F) {
	good, machine := ann.Bundle("orders", "1", "a program")
	f.Add(good)
	f.Add([]byte(ann.Line(`orders namespaces="git"`)))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = ParseSigners(string(data))
		var program strings.Builder
		if b, err := Read(bytes.NewReader(data)); err == nil && b.Extract(&program, ThisSystem) == nil && (b.Machine() != machine || program.String() != "a program") {
			t.Errorf("%s has %q", b.Machine(), &program)
		}
	})
}
