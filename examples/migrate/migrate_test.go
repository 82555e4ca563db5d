package migrate

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine/raftimport"
)

// With the arguments "serve DIR ID ADDRESS...", the test's program is an old server.
func TestMain(m *testing.M) {
	if len(os.Args) > 4 && os.Args[1] == "serve" {
		log.Fatal(serve(os.Args[2], os.Args[3], os.Args[4:]))
	}
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// serve prints each guest that it has added while it leads. If there is a backup, it takes that and prints the list.
func serve(dir, id string, addresses []string) error {
	go func() { _, _ = os.Stdin.Read(make([]byte, 1)); os.Exit(1) }() // it ends with the test
	var all []raft.Server
	for i, address := range addresses {
		all = append(all, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Address: raft.ServerAddress(address)})
	}
	s, err := StartBefore(filepath.Join(dir, id), all[id[0]-'0'], all)
	if err != nil {
		return err
	}
	backup, _ := os.ReadFile(filepath.Join(dir, "backup"))
	for range s.Raft.LeaderCh() {
		if backup == nil {
			for range 8 {
				go addGuests(s)
			}
		} else if s.Raft.Barrier(0).Error() == nil && s.TakeBack(context.Background(), bytes.NewReader(backup)) == nil {
			if names, err := s.Names(); err == nil {
				fmt.Println(names)
			}
		}
	}
	return nil
}

func addGuests(s *Before) {
	for {
		name := rand.Text()
		number, err := s.Add(name)
		if err != nil {
			return
		}
		if fmt.Println(name); number == 100 {
			s.Raft.Snapshot()
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func threeAddresses(t *testing.T) (addresses []string) {
	for range 3 {
		port, err := dev.Port(0, map[int]bool{})
		check(t, err)
		addresses = append(addresses, dev.Loopback(port))
	}
	return addresses
}

// runOld kills the old servers when they have printed enough lines, and returns all lines.
func runOld(t *testing.T, dir string, addresses []string, enough int) (lines []string) {
	ctx, kill := context.WithCancel(eventually.Context(t))
	defer kill()
	output, w, err := os.Pipe()
	check(t, err)
	defer output.Close()
	for i := range addresses {
		server := exec.CommandContext(ctx, os.Args[0], append([]string{"serve", dir, fmt.Sprint(i)}, addresses...)...)
		server.Stdout, server.Stderr = w, t.Output()
		_, err := server.StdinPipe()
		check(t, errors.Join(err, server.Start()))
		defer func() { _ = server.Wait() }()
	}
	w.Close()
	for r := bufio.NewReader(output); ; {
		line, err := r.ReadString('\n')
		if err != nil {
			break
		}
		if lines = append(lines, strings.TrimSpace(line)); len(lines) == enough {
			kill()
		}
	}
	if len(lines) < enough {
		t.Fatalf("the old servers have printed only %d lines", len(lines))
	}
	return lines
}

func startNew(t *testing.T) []*After {
	ctx, addresses, servers, errs := eventually.Context(t), threeAddresses(t), make([]*After, 3), make([]error, 3)
	var starting sync.WaitGroup
	for i := range servers {
		dir := t.TempDir()
		starting.Go(func() { servers[i], errs[i] = StartAfter(ctx, dir, fmt.Sprint("n", i), addresses[i], addresses) })
	}
	starting.Wait()
	check(t, errors.Join(errs...))
	for _, s := range servers {
		t.Cleanup(func() { check(t, s.Node.Close()) })
	}
	return servers
}

func TestFSMIsDeterministic_extended(t *testing.T) { fsmtest.Run(t, NewMachine, fsmtest.Options{}) }

func TestKilledClusterMovesAndReturns_extended(t *testing.T) {
	dir, addresses := t.TempDir(), threeAddresses(t)
	acknowledged := runOld(t, dir, addresses, 1000)

	servers, ctx := startNew(t), eventually.Context(t)
	old := []raftimport.Server{{ID: "0", Dir: filepath.Join(dir, "0")}, {ID: "2", Dir: filepath.Join(dir, "2")}}
	check(t, servers[0].Import(ctx, old))
	eventually.True(t, "the group has switched to VSR", func() bool { // it is refused while a replica still loads the backup
		_, err := servers[1].Group.SwitchEngine(ctx, diarchy.SwitchOptions{Engine: "vsr", Wait: true})
		return err == nil
	})
	_, err := servers[2].Add(ctx, "latecomer")
	check(t, err)
	var names []string
	for _, s := range servers {
		names, err = s.Names(ctx)
		check(t, err)
		for _, name := range append(acknowledged, "latecomer") {
			if at := slices.Index(names, name); at < 0 || slices.Contains(names[at+1:], name) {
				t.Fatalf(mark.Unsafe+"%s is not on the list exactly once", name)
			}
		}
	}
	if err := servers[0].Import(ctx, old); err == nil {
		t.Fatal(mark.Unsafe + "a second import has replaced the data")
	}

	var backup bytes.Buffer
	_, err = servers[0].Node.Framework().Backup(ctx, "guests", &backup)
	check(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "backup"), backup.Bytes(), 0o600)))
	if back := runOld(t, dir, addresses, 1)[0]; back != fmt.Sprint(names) {
		t.Errorf(mark.Unsafe+"after the way back, the list has %d of %d names", len(strings.Fields(back)), len(names))
	}
}

func TestPageQuotesTheExample(t *testing.T) {
	var source []byte
	for _, file := range []string{"after.go", "move.go"} {
		text, err := os.ReadFile(file)
		check(t, err)
		source = append(source, text...)
	}
	page, err := os.ReadFile("../../docs/developing/from-hashicorp-raft.md")
	check(t, err)
	for _, rest := range strings.Split(string(page), "```go\n")[1:] {
		if code, _, _ := strings.Cut(rest, "```"); !bytes.Contains(source, []byte(code)) {
			t.Errorf("the example does not have:\n%s", code)
		}
	}
}
