package plugins

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/diarchy/diarchy/internal/base/files/glob"
)

// A runDir is this host's own directory below the configured run directory: "p0", "p1"
// and so on. It holds copies of programs and sockets. The host locks a file in this
// directory for as long as the host runs. So a later host can tell an abandoned
// directory from one that is in use.
type runDir struct {
	path string
	lock *os.File
}

const (
	lockName   = "lock"
	runDirsMax = 1000
	// socketRest is the longest path that can follow the run directory: the host's directory
	// in it, the process's directory, and go-plugin's socket.
	socketRest = len("/p999/s999999/plugin4294967295")
)

// socketPathMax is the longest path of a Unix socket: the size of sun_path in
// sockaddr_un, less the final NUL.
func socketPathMax() int {
	if runtime.GOOS == "linux" {
		return 107
	}
	return 103
}

// openRunDir removes abandoned directories below base, and creates a new one.
func openRunDir(base string) (*runDir, error) {
	base, err := checkRunDir(base)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(base, 0o700); err != nil {
		return nil, fmt.Errorf("run directory: %w", err)
	}
	removeAbandoned(base)
	for i := range runDirsMax {
		d, err := makeRunDir(filepath.Join(base, "p"+strconv.Itoa(i)))
		if !errors.Is(err, fs.ErrExist) {
			return d, err
		}
	}
	return nil, fmt.Errorf("run directory %s: %d hosts already use it", base, runDirsMax)
}

// checkRunDir checks whether base can be a run directory and returns its absolute path. The
// directory need not exist yet.
func checkRunDir(base string) (string, error) {
	base, err := filepath.Abs(base)
	if err != nil {
		return "", fmt.Errorf("run directory: %w", err)
	}
	if n := len(base) + socketRest; n > socketPathMax() && runtime.GOOS != "windows" {
		return "", fmt.Errorf("run directory %s: too long for the sockets in it: their paths would have %d bytes, but the system allows %d; shorten the path by at least %d bytes",
			base, n, socketPathMax(), n-socketPathMax())
	}
	info, err := os.Stat(base)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", fmt.Errorf("run directory: %w", err)
	case !info.IsDir():
		return "", fmt.Errorf("run directory %s: not a directory", base)
	case info.Mode().Perm()&0o002 != 0 && info.Mode()&fs.ModeSticky == 0 && runtime.GOOS != "windows":
		return "", fmt.Errorf("run directory %s: writable by everybody (mode %s); chmod o-w closes it", base, info.Mode().Perm())
	}
	return base, nil
}

func makeRunDir(path string) (*runDir, error) {
	if err := os.Mkdir(path, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(path, lockName), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		_ = os.Remove(path) // without a lock file, no later host would
		return nil, fmt.Errorf("run directory: %w", err)
	}
	d := &runDir{path: path, lock: lock}
	switch err := lockFile(lock); {
	case errors.Is(err, errLocked) || err == nil && !d.lockExists():
		// Between Mkdir and the lock, another host found the directory unlocked, took it
		// for an abandoned one, and is now removing it.
		return nil, errors.Join(fs.ErrExist, lock.Close())
	case err != nil:
		return nil, fmt.Errorf("run directory: lock %s: %w", lock.Name(), errors.Join(err, d.close()))
	}
	return d, nil
}

// admit lets a plugin's account (Spec.User) enter the run directory. Whether the account may
// use a file there depends on the file's own permissions. admit returns an error if the account
// may not enter one of the parent directories.
func (d *runDir) admit(s Spec) error {
	account, err := accountOf(s.User)
	if account == nil || err != nil {
		return err
	}
	for _, dir := range []string{filepath.Dir(d.path), d.path} {
		if err := os.Chmod(dir, 0o711); err != nil {
			return fmt.Errorf("run directory: %w", err)
		}
	}
	if err := checkAccess(account, d.path); err != nil {
		return &Error{Plugin: s.ID(), Err: fmt.Errorf("the copy of its program: %w", err)}
	}
	return nil
}

// checkAccess returns an error if a user may not enter one of the directories above
// path.
func checkAccess(u *user.User, path string) error {
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("user %s could not reach %s, because the node would create it for its own user only: create it with mkdir -p -m 711 %s", u.Username, dir, dir)
		}
		if err != nil {
			return err
		}
		if !mayEnter(u, info) {
			return fmt.Errorf("user %s cannot reach %s: allow it with chmod o+x %s", u.Username, path, dir)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// setOwner makes u the owner of a directory.
func setOwner(dir string, u *user.User) error {
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return fmt.Errorf("user %s: %w", u.Username, err)
	}
	return os.Chown(dir, uid, -1)
}

// setHomeOwner makes u the owner of a machine's directory. If another user owned the
// directory, setHomeOwner first deletes its files, which the host can restore. It does not
// give the files to u, because the previous owner could replace them at the same moment.
func setHomeOwner(dir string, u *user.User) error {
	info, err := os.Lstat(dir)
	if err != nil || ownedBy(info, u) {
		return err
	}
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	return setOwner(dir, u)
}

// lockExists reports whether the locked file is still in the directory, and not replaced by a
// new file.
func (d *runDir) lockExists() bool {
	held, err := d.lock.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(d.lock.Name())
	return err == nil && os.SameFile(held, there)
}

// removeAbandoned removes the directories of killed hosts: their lock is free. It ignores
// directories without a lock file, because a host may be creating the lock file at this moment.
func removeAbandoned(base string) (found bool) {
	for _, name := range glob.In(base, "p[0-9]*/"+lockName) {
		lock, err := os.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if lockFile(lock) != nil {
			_ = lock.Close()
			continue
		}
		abandoned := runDir{path: filepath.Dir(name), lock: lock}
		_ = abandoned.close()
		found = true
	}
	return found
}

// close removes the directory. d may be nil.
func (d *runDir) close() error {
	if d == nil {
		return nil
	}
	if runtime.GOOS == "windows" { // which removes no open file
		return errors.Join(d.lock.Close(), os.RemoveAll(d.path))
	}
	return errors.Join(os.RemoveAll(d.path), d.lock.Close())
}
