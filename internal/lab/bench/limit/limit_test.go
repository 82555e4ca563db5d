package limit_test

import (
	"encoding/binary"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

func TestApply(t *testing.T) {
	for name, conf := range map[string]limit.Config{
		"disk": {Dir: t.TempDir()}, "memory": {}, "disk, all work": {Dir: t.TempDir(), Work: limit.Kept}, "memory, all work": {Work: limit.Kept},
	} {
		t.Run(name, func(t *testing.T) {
			conf.Replicas = 3
			c, err := limit.Start(conf)
			if err != nil {
				t.Fatal(err)
			}
			var callers sync.WaitGroup
			for i := range 64 {
				callers.Go(func() {
					for j := range 50 {
						data := binary.LittleEndian.AppendUint64(make([]byte, 0, 8+j*100), uint64(i*50+j))
						if err := c.Apply(data[:cap(data)]); err != nil {
							t.Error(err)
						}
					}
				})
			}
			callers.Wait()
			if err := c.Rest(); err != nil {
				t.Error(err)
			}
			if n := c.Held(); n != 64*50 {
				t.Errorf("the machine holds %d commands of %d", n, 64*50)
			}
			if err := c.Close(); err != nil {
				t.Error(err)
			}
			if err := c.Apply(nil); err == nil {
				t.Error("a closed program accepted a command")
			}
		})
	}
}

func TestCloseReleasesCallers(t *testing.T) {
	c, err := limit.Start(limit.Config{Replicas: 3})
	if err != nil {
		t.Fatal(err)
	}
	begun := make(chan struct{}, 8)
	var callers sync.WaitGroup
	for range cap(begun) {
		callers.Go(func() {
			for c.Apply(make([]byte, 64)) == nil {
				select {
				case begun <- struct{}{}:
				default:
				}
			}
		})
	}
	<-begun
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	callers.Wait()
}
