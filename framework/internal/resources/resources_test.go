package resources

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestWatchFollowsAShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		r := New(Config{
			ID: "a", Log: slog.New(slog.DiscardHandler),
			Memory: func() service.Room { return service.Room{Size: 100, Free: free.Load(), Reserve: 10} },
			Others: func() []service.Shortage { return []service.Shortage{{Node: "b"}} },
		})
		go r.WatchMemory(t.Context())
		for _, step := range []struct{ free, own int }{{50, 0}, {9, 1}, {10, 0}} {
			free.Store(int64(step.free))
			time.Sleep(time.Minute)
			if len(r.Lacking()) != step.own || len(r.Shortages()) != step.own+1 {
				t.Errorf("with %d bytes free: %+v", step.free, r.Shortages())
			}
		}
	})
}

func TestNodeThatStopsLeavesAHangingDiskBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		hangs := make(chan struct{})
		defer close(hangs)
		if !AwaitDisk(ctx, func() { time.Sleep(probeGrace / 2) }) || AwaitDisk(ctx, func() { <-hangs }) {
			t.Error("it should wait for a slow call, and not for one that hangs")
		}
	})
}

func TestRoomForAReplica(t *testing.T) {
	plugin, builtin := service.GroupSpec{Machine: "plugin:p", Replicas: 3}, service.GroupSpec{Machine: "builtin:kv", Replicas: 3}
	for name, c := range map[string]struct {
		node service.NodeInfo
		g    service.GroupSpec
		want error
	}{
		"no limit":          {service.NodeInfo{}, plugin, nil},
		"just enough files": {service.NodeInfo{Files: service.OpenFiles{Used: 184, Limit: 256}}, builtin, nil},
		"a plugin's files":  {service.NodeInfo{Files: service.OpenFiles{Used: 184, Limit: 256}}, plugin, engine.ErrTooLarge},
		"a deployed one's":  {service.NodeInfo{Files: service.OpenFiles{Used: 184, Limit: 256}}, service.GroupSpec{Machine: "deployed:p+1", Replicas: 3}, engine.ErrTooLarge},
		"short of memory":   {service.NodeInfo{Short: []service.Room{{Resource: service.Memory}}}, builtin, engine.ErrNoRoom},
		"short of disk":     {service.NodeInfo{Short: []service.Room{{Resource: service.Disk}}}, builtin, nil},
	} {
		if err := ForReplica(c.node, c.g); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
