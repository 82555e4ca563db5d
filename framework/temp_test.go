package framework_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// stalledReader takes nothing until its channel is closed.
type stalledReader chan struct{}

func (r stalledReader) Write(b []byte) (int, error) {
	<-r
	return len(b), nil
}

// putRandom writes so many values of 100 KiB that cannot be compressed.
func (c *tightCluster) putRandom(seed byte, values int) {
	c.t.Helper()
	random, value := rand.NewChaCha8([32]byte{seed}), make([]byte, 100<<10)
	for i := range values {
		_, _ = random.Read(value)
		if err := c.propose(kv.Put(fmt.Sprint(seed, "/", i), value, 0)); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func TestSlowDownloadsStopNeitherWritesNorBackups(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 1, newKV)
		n, reader := c.nodes[0], make(stalledReader)
		c.putRandom(1, 20)
		c.disks[0].Space(24 << 20)
		var readers sync.WaitGroup
		for i := range 16 {
			download := []func(context.Context, string, io.Writer) (service.SnapshotReport, error){n.Export, n.Backup}[i%2]
			readers.Go(func() {
				if _, err := download(t.Context(), "kv", reader); err != nil && engine.HappenedOf(err) != engine.No {
					t.Error(err)
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		defer readers.Wait()
		defer close(reader)
		if _, err := n.Backup(t.Context(), "kv", io.Discard); !errors.Is(err, engine.ErrBusy) {
			t.Errorf("a backup beside readers that may still be fast: %v", err)
		}
		time.Sleep(time.Minute)
		if _, err := n.Backup(t.Context(), "kv", io.Discard); err != nil {
			t.Errorf("a backup beside slow readers: %v", err)
		}
		c.putRandom(2, 60) // more than the downloads have left
	})
}

func TestBackupBorrowsFromTheReserve(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 1, newKV)
		c.putRandom(1, 20)
		for free := int64(1 << 20); ; free += 256 << 10 { // until the node is just not short
			c.disks[0].Space(free)
			if time.Sleep(5 * time.Second); c.propose(kv.Put("probe", nil, 0)) == nil {
				c.disks[0].Space(free + 512<<10)
				break
			}
		}
		reader, done := make(stalledReader), make(chan error)
		go func() {
			_, err := c.nodes[0].Backup(t.Context(), "kv", reader)
			done <- err
		}()
		time.Sleep(5 * time.Second)
		c.putRandom(2, 1)
		close(reader)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
