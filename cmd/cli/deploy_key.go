package cli

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"
	"golang.org/x/term"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/plugins"
)

const keyUsage = "the SSH key that signs: a private key's file, or a public one's if ssh-agent has the key"

type signFunc = func(programs.Build) (programs.Head, error)

func signWith(key ssh.Signer) signFunc {
	return func(b programs.Build) (programs.Head, error) { return programs.Sign(b, key) }
}

// signerOf reads the key of --key, or else that of 'diarchy dev'.
func signerOf(cmd *cobra.Command, file string) (signFunc, error) {
	if file == "" {
		if file = devKeyFile(); checkAbsent(file) == nil {
			return nil, usagef("--key is missing: expected an SSH key that the nodes' deploy.signers_file allows, such as ~/.ssh/id_ed25519")
		}
	}
	file, _ = config.ExpandHome(file) // the shell leaves --key=~/… alone
	text, err := textfile.Read(file, 1<<20)
	if err != nil {
		return nil, fmt.Errorf("read the key: %w", err)
	}
	key, err := ssh.ParsePrivateKey([]byte(text))
	if err == nil {
		return signWith(key), nil
	}
	beside, _ := os.ReadFile(file + ".pub") // for a key on a security token
	public, _, _, _, _ := ssh.ParseAuthorizedKey(append([]byte(text+"\n"), beside...))
	locked, isLocked := errors.AsType[*ssh.PassphraseMissingError](err)
	if isLocked && locked.PublicKey != nil {
		public = locked.PublicKey
	} else if public == nil && !isLocked {
		return nil, fmt.Errorf("%s is no SSH key: %w", file, err)
	}
	if err = withAgent(public, func(ssh.Signer) error { return nil }); err == nil {
		return func(b programs.Build) (h programs.Head, err error) {
			err = withAgent(public, func(key ssh.Signer) (err error) {
				h, err = programs.Sign(b, key)
				return err
			})
			return h, err
		}, nil
	}
	if !isLocked {
		return nil, fmt.Errorf("%s gives only the public half of a key, and %w: add the key with ssh-add, or name the private key's file", file, err)
	}
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil, fmt.Errorf("%s has a passphrase, there is no terminal to ask for it, and %w: add the key with ssh-add", file, err)
	}
	passphrase, err := askPassphrase(cmd, file)
	if err == nil {
		key, err = ssh.ParsePrivateKeyWithPassphrase([]byte(text), passphrase)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return signWith(key), nil
}

// askPassphrase reads from the terminal, without echo. A signal does not end such a read, so it is then left behind.
func askPassphrase(cmd *cobra.Command, file string) ([]byte, error) {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	terminal := int(os.Stdin.Fd())
	before, err := term.GetState(terminal)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "passphrase of %s: ", file)
	defer fmt.Fprintln(cmd.ErrOrStderr())
	var passphrase []byte
	read := make(chan error, 1)
	go func() {
		var err error
		passphrase, err = term.ReadPassword(terminal)
		read <- err
	}()
	select {
	case err := <-read:
		return passphrase, err
	case <-ctx.Done():
		return nil, errors.Join(errors.New("no passphrase was given"), term.Restore(terminal, before))
	}
}

// withAgent passes a key of ssh-agent to a function.
func withAgent(public ssh.PublicKey, use func(ssh.Signer) error) error {
	conn, err := net.Dial("unix", os.Getenv("SSH_AUTH_SOCK"))
	if err != nil {
		return errors.New("no ssh-agent answers at SSH_AUTH_SOCK")
	}
	defer conn.Close()
	keys, err := agent.NewClient(conn).Signers()
	for _, key := range keys {
		if public != nil && bytes.Equal(key.PublicKey().Marshal(), public.Marshal()) {
			return use(key)
		}
	}
	return cmp.Or(err, errors.New("ssh-agent does not have it"))
}

// devKeyFile has the key that this user's nodes of 'diarchy dev' allow. Other users of the computer reach those
// nodes too, and must not run code in them. The result is "" for a user without a home.
func devKeyFile() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "diarchy", "dev", "key")
}

// devDeploy returns the settings with which a node in development takes its user's programs.
func devDeploy() config.Deploy {
	d := config.Deploy{SignersFile: devSigners()}
	find := func(name string) string {
		path, _ := exec.LookPath(name)
		if !filepath.IsAbs(path) {
			return ""
		}
		return path
	}
	if d.Node, d.Python = find("node"), find(os.Getenv("DIARCHY_PYTHON")); d.Python == "" && os.Getenv("VIRTUAL_ENV") != "" {
		d.Python = find("python3")
	}
	// The programs are the user's own. So they are confined only to show what a node would deny, and not where that takes
	// configuration: on a system without Landlock, or behind a version manager's shim.
	d.Unconfined = plugins.CheckConfinement() != nil || isShim(d.Python, "python") || isShim(d.Node, "node")
	return d
}

// isShim reports whether an interpreter's path leads to a script, or to a program of another name.
func isShim(path, name string) bool {
	program, err := filepath.EvalSymlinks(path)
	return path != "" && err == nil && (shebang.Of(program).Interpreter != "" || !strings.HasPrefix(filepath.Base(program), name))
}

// devDeployBlock is devDeploy for a file.
func devDeployBlock() string {
	d := devDeploy()
	if d.SignersFile == "" {
		return ""
	}
	return fmt.Sprintf("\ndeploy {\n  signers_file = %s\n  python       = %s\n  node         = %s\n  unconfined   = %t\n}\n",
		dev.Quote(d.SignersFile), dev.Quote(d.Python), dev.Quote(d.Node), d.Unconfined)
}

// devSigners returns the file of signers for that key, and makes both if necessary. If it cannot, it returns "",
// and the nodes take no programs.
func devSigners() string {
	key := devKeyFile()
	if key == "" {
		return ""
	}
	dir := filepath.Dir(key)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		makeDevKey(dir)
	}
	signers := filepath.Join(dir, "signers")
	if _, err := programs.ReadSigners(signers); err != nil {
		return ""
	}
	return signers
}

// makeDevKey makes the directory with both files at once, because several clusters may start together.
func makeDevKey(dir string) {
	_ = os.MkdirAll(filepath.Dir(dir), 0o700) // or else the next call fails
	fresh, err := os.MkdirTemp(filepath.Dir(dir), "new")
	if err != nil {
		return
	}
	defer os.RemoveAll(fresh)
	_, private, _ := ed25519.GenerateKey(nil) // none of these three fails for such a key
	key, _ := ssh.NewSignerFromKey(private)
	block, _ := ssh.MarshalPrivateKey(private, "diarchy dev")
	if cmp.Or(
		os.WriteFile(filepath.Join(fresh, "key"), pem.EncodeToMemory(block), 0o600),
		os.WriteFile(filepath.Join(fresh, "signers"), append([]byte("* "), ssh.MarshalAuthorizedKey(key.PublicKey())...), 0o600),
	) == nil {
		_ = os.Rename(fresh, dir) // another process may have been first
	}
}
