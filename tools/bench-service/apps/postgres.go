//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

const postgres = "postgres"

// nobody is the user and group that run PostgreSQL in place of root, which it refuses.
const nobody = 65534

// With these settings a command is on two of three disks before its answer, as in a group of three. Clients and
// standbys use TCP without TLS, as Diarchy's do. The large log keeps checkpoints out of the measurement.
var settings = []string{
	"fsync=on", "synchronous_commit=on", "synchronous_standby_names=ANY 1 (*)",
	"listen_addresses=127.0.0.1", "unix_socket_directories=", "ssl=off", "max_wal_size=4GB", "checkpoint_timeout=1h",
}

// The pages have room for new versions of their rows, so that an update need not touch the index.
const schema = `CREATE TABLE stock (item text PRIMARY KEY, count bigint NOT NULL, changed timestamptz) WITH (fillfactor = 50);
INSERT INTO stock SELECT 'item ' || i, 0, now() FROM generate_series(0, %d - 1) i;
ANALYZE stock`

// postgresCluster is a primary and two standbys.
type postgresCluster struct {
	bin, dir string
	env      []string
}

func (b *bench) startPostgres(ctx context.Context, name string) (*store, error) {
	p, password := &postgresCluster{dir: filepath.Join(b.dir, name)}, rand.Text()
	passwordFile := filepath.Join(p.dir, "password")
	err := errors.Join(os.Mkdir(p.dir, 0o700), os.WriteFile(passwordFile, []byte(password), 0o600))
	if os.Geteuid() == 0 {
		err = errors.Join(err, os.Chmod(b.dir, 0o711), os.Chown(p.dir, nobody, nobody), os.Chown(passwordFile, nobody, nobody))
	}
	if err != nil {
		return nil, err
	}
	if err := p.find(ctx); err != nil {
		return nil, fmt.Errorf("found no PostgreSQL: put its initdb on the PATH, or leave this row out of -rows. Debian's package did not help: %w", err)
	}
	ports, taken := make([]int, 3), map[int]bool{}
	for i := range ports {
		if ports[i], err = dev.Port(0, taken); err != nil {
			return nil, err
		}
	}
	p.env = append(p.env, "PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", ports[0]), "PGSSLMODE=disable", "PGDATABASE=postgres", "PGUSER=bench", "PGPASSWORD="+password)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := output(p.command(ctx, "initdb", "-D", "0", "-U", "bench", "--pwfile", passwordFile, "--auth", "scram-sha-256", "--no-locale", "-E", "UTF8")); err != nil {
		return nil, err
	}
	for i, port := range ports {
		if i > 0 {
			if _, err := output(p.command(ctx, "pg_basebackup", "-D", fmt.Sprint(i), "--write-recovery-conf", "--checkpoint", "fast")); err != nil {
				return nil, err
			}
		}
		if err := b.startServer(ctx, p, i, port); err != nil {
			return nil, err
		}
	}
	version, err := p.sql(ctx, fmt.Sprintf(schema, items)+"; SHOW server_version")
	if err != nil {
		return nil, err
	}
	fmt.Printf("%s: PostgreSQL %s, with pools of %d\n", name, version, b.pool)
	return &store{env: p.env, args: []string{postgres, fmt.Sprint(b.pool)}, sum: p.sum}, nil
}

// find looks for the programs on the PATH and where Debian puts them, and otherwise downloads them.
func (p *postgresCluster) find(ctx context.Context) error {
	const debian = "/usr/lib/postgresql/*/bin/initdb"
	found, _ := filepath.Glob(debian)
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		root := filepath.Join(p.dir, "root")
		if err := errors.Join(os.Mkdir(root, 0o755), unpackDebian(ctx, root, "postgresql")); err != nil {
			return err
		}
		libraries, _ := filepath.Glob(root + "/usr/lib/*-linux-gnu*")
		p.env = []string{"LD_LIBRARY_PATH=" + strings.Join(libraries, ":")}
		if found, _ = filepath.Glob(root + debian); len(found) == 0 {
			return errors.New("it has no initdb")
		}
	}
	path, err := filepath.EvalSymlinks(found[len(found)-1])
	p.bin = filepath.Dir(path)
	return err
}

func (p *postgresCluster) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(p.bin, program), args...)
	cmd.Dir, cmd.Env = p.dir, slices.Concat(plainEnvironment(), p.env)
	// After SIGQUIT a server ends its children, and frees its shared memory.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

// startServer starts the i-th server, and waits until the primary answers and counts on i standbys.
func (b *bench) startServer(ctx context.Context, p *postgresCluster, i, port int) error {
	args := []string{"-D", fmt.Sprint(i), "-p", fmt.Sprint(port), "-N", fmt.Sprint(len(b.rows)*b.pool + 10)}
	for _, s := range settings {
		args = append(args, "-c", s)
	}
	log, err := os.Create(filepath.Join(p.dir, fmt.Sprint(i, ".log")))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := p.command(context.WithoutCancel(ctx), "postgres", args...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return err
	}
	b.stops = append(b.stops, func() { _, _ = cmd.Process.Signal(syscall.SIGQUIT), cmd.Wait() })
	for ctx.Err() == nil {
		standbys, _ := p.sql(ctx, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'")
		if standbys == fmt.Sprint(i) {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	said, _ := os.ReadFile(log.Name())
	return fmt.Errorf("server %d of PostgreSQL is not ready: %w\n%s", i, ctx.Err(), said)
}

func (p *postgresCluster) sql(ctx context.Context, statements string) (string, error) {
	return output(p.command(ctx, "psql", "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--command", statements))
}

func (p *postgresCluster) sum(ctx context.Context) (int, error) {
	text, err := p.sql(ctx, "SELECT sum(count) FROM stock")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}
