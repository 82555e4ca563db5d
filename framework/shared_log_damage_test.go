package framework_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/bulky"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// A sharingCluster has three nodes, and enough groups for their shared logs. Each group has a durable state machine.
type sharingCluster struct {
	t        *testing.T
	rig      *noderig.Cluster
	disks    [3]*memfs.FS
	members  [3]*inprocess.Member
	groups   []string
	commands int // that each group has acknowledged
}

func newSharingCluster(t *testing.T) *sharingCluster {
	c := &sharingCluster{t: t, rig: noderig.New(t)}
	for i := range c.disks {
		c.disks[i] = memfs.New()
		c.start(i)
	}
	c.rig.Form()
	for i := range 6 {
		spec := service.GroupSpec{Name: fmt.Sprint("g", i), Engine: []string{"raft", "vsr"}[i%2], Machine: "builtin:bulky", Replicas: 3}
		if _, err := c.members[0].Node.Ensure(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		c.groups = append(c.groups, spec.Name)
	}
	return c
}

func (c *sharingCluster) start(i int) {
	c.members[i] = c.rig.Serve(framework.NodeConfig{
		Name: fmt.Sprint("n", i+1), FS: smallLogs{c.disks[i]}, Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return &bulky.Machine{Database: bulky.Database{Bytes: 4096}, Notes: new(bulky.Notes)}, nil
			}, nil
		},
	}, server.Config{})
}

// write gives each group some commands through n3, and then lets the heads of the shared logs catch up.
func (c *sharingCluster) write() {
	for range 5 {
		c.commands++
		for _, g := range c.groups {
			eventually.NoError(c.t, "a command in "+g, func() error {
				ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
				defer cancel()
				_, err := c.members[2].Node.Propose(ctx, g, service.Command{Data: []byte("add"), Key: service.IdempotencyKey{Name: strconv.Itoa(c.commands)}})
				return err
			})
		}
		time.Sleep(100 * time.Millisecond)
	}
	time.Sleep(2 * time.Second)
}

// read fails the test if a group lacks a command. It returns an error if the group does not serve.
func (c *sharingCluster) read(group string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	a, err := c.members[1].Node.Query(ctx, group, service.ReadQuery{})
	if err == nil && string(a.Value) != strconv.Itoa(c.commands) {
		c.t.Fatalf("%s has %s of %d acknowledged commands", group, a.Value, c.commands)
	}
	return err
}

func (c *sharingCluster) expectServing(when string) {
	for _, g := range c.groups {
		eventually.NoError(c.t, g+" serves "+when, func() error { return c.read(g) })
	}
}

// sharedLogFiles are the files of n3's shared log.
type sharedLogFiles struct {
	disk         *memfs.FS
	frames, head string
	olderFrames  []byte
}

func (c *sharingCluster) sharedLogOfN3() (f sharedLogFiles) {
	err := storage.WalkDir(c.disks[2], "/", func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) == "shared-log.head" {
			f.head, f.frames = path, filepath.Join(filepath.Dir(path), "shared-log", "frames")
		}
		return nil
	})
	if err != nil || f.head == "" {
		c.t.Fatalf("n3 has no shared log: %v", err)
	}
	f.olderFrames = c.disks[2].Bytes(f.frames)
	return f
}

// lastBlock returns the offset of the last block that has been written.
func (f sharedLogFiles) lastBlock() int64 {
	return int64(len(bytes.TrimRight(f.disk.Bytes(f.frames), "\x00"))-1) / 4096 * 4096
}

var sharedLogDamages = map[string]struct {
	isHarmless bool
	do         func(sharedLogFiles)
}{
	"none":                 {true, func(sharedLogFiles) {}},
	"one copy of a frame":  {true, func(f sharedLogFiles) { f.disk.Flip(f.frames, f.lastBlock()+45, 1) }},
	"one unreadable block": {true, func(f sharedLogFiles) { f.disk.Unreadable(f.frames, f.lastBlock(), 4096) }},
	"one copy of the head": {true, func(f sharedLogFiles) { f.disk.Flip(f.head, 40, 1) }},
	"no frames":            {false, func(f sharedLogFiles) { _ = f.disk.Remove(f.frames) }},
	"no head":              {false, func(f sharedLogFiles) { _ = f.disk.Remove(f.head) }},
	"shortened":            {false, func(f sharedLogFiles) { f.disk.Put(f.frames, f.disk.Bytes(f.frames)[:f.lastBlock()/2]) }},
	"older frames":         {false, func(f sharedLogFiles) { f.disk.Put(f.frames, f.olderFrames) }},
	"both copies of frames": {false, func(f sharedLogFiles) {
		f.disk.FlipAll(f.frames, f.lastBlock()-15*4096, bytes.Repeat([]byte{1}, 16*4096))
	}},
	"both copies of the head": {false, func(f sharedLogFiles) { f.disk.FlipAll(f.head, 0, bytes.Repeat([]byte{1}, 2*4096)) }},
}

// cutPower leaves the newest commands only in the shared logs of n1 and n3. It then damages that of n3, and starts n2 and n3.
func (c *sharingCluster) cutPower(damage func(sharedLogFiles)) {
	c.write()
	c.rig.Stop(c.members[1])
	files := c.sharedLogOfN3()
	c.write()
	c.disks[0].Detach()
	c.disks[2].Detach()
	for _, i := range []int{0, 2} {
		c.disks[i] = c.disks[i].Crash(rand.New(rand.NewPCG(1, uint64(i))))
		_ = c.members[i].Close(c.t.Context())
	}
	files.disk = c.disks[2]
	damage(files)
	c.start(1)
	c.start(2)
}

// If n3 has lost the newest commands, it must not form a majority with n2. Once n1 has repaired it, it must do so again.
func TestDamageToTheSharedLog_long(t *testing.T) {
	for name, damage := range sharedLogDamages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSharingCluster(t)
				c.cutPower(damage.do)
				if damage.isHarmless {
					c.expectServing("without n1")
					return
				}
				for _, g := range c.groups {
					_ = c.read(g)
				}
				c.start(0)
				c.expectServing("with n1")
				for _, g := range c.groups {
					eventually.True(t, g+" is healthy", func() bool {
						s, err := c.members[0].Node.GroupStatus(t.Context(), g)
						return err == nil && len(s.Health.Problems) == 0
					})
				}
				c.cutPower(func(sharedLogFiles) {})
				c.expectServing("after the repair and another power cut")
			})
		})
	}
}
