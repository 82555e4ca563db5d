package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

const (
	nodes = 3
	// settleTime lets the leaders find their places.
	settleTime = 5 * time.Second
)

func freeAddresses() (addresses []string, err error) {
	for range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		addresses = append(addresses, l.Addr().String())
	}
	return addresses, nil
}

func startDiarchy(ctx context.Context, dir, engine string, groups int) ([]writer, error) {
	addresses, err := freeAddresses()
	if err != nil {
		return nil, err
	}
	var all [nodes]*diarchy.Node
	err = inParallel(nodes, func(i int) (err error) {
		all[i], err = diarchy.Open(ctx, diarchy.Config{
			Name: strconv.Itoa(i), Dir: filepath.Join(dir, strconv.Itoa(i)), Gossip: addresses[i], Join: addresses, Nodes: nodes,
			Machines: map[string]fsm.Factory{"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil }},
			Logger:   slog.New(slog.DiscardHandler),
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	handles := make([][nodes]*diarchy.Group[[]byte, []byte], groups)
	err = inParallel(groups, func(g int) (err error) {
		for i := 0; i < nodes && err == nil; i++ {
			handles[g][i], err = diarchy.OpenGroup[[]byte, []byte](ctx, all[i], diarchy.GroupSpec{Name: fmt.Sprint("g", g), Engine: engine, Machine: "kv"})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	sleep(ctx, settleTime)
	writers := make([]writer, groups)
	return writers, inParallel(groups, func(g int) error {
		name, err := handles[g][0].Leader(ctx)
		leader, _ := strconv.Atoi(name)
		writers[g] = func(ctx context.Context, command []byte) error {
			_, err := handles[g][leader].Propose(ctx, command)
			return err
		}
		return err
	})
}

func startDragonboat(ctx context.Context, dir, _ string, groups int) ([]writer, error) {
	for _, name := range []string{"dragonboat", "raft", "rsm", "transport", "logdb", "grpc", "config", "utils", "settings"} {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	addresses, err := freeAddresses()
	if err != nil {
		return nil, err
	}
	members, hosts := map[uint64]dragonboat.Target{}, map[uint64]*dragonboat.NodeHost{}
	for i, address := range addresses {
		members[uint64(i+1)] = address
	}
	for id, address := range members {
		hosts[id], err = dragonboat.NewNodeHost(config.NodeHostConfig{NodeHostDir: filepath.Join(dir, fmt.Sprint(id)), RTTMillisecond: 50, RaftAddress: address})
		for shard := uint64(1); shard <= uint64(groups) && err == nil; shard++ {
			err = hosts[id].StartReplica(members, false, newMachine, config.Config{ShardID: shard, ReplicaID: id, ElectionRTT: 20, HeartbeatRTT: 2, CheckQuorum: true})
		}
		if err != nil {
			return nil, err
		}
	}
	sleep(ctx, settleTime)
	writers := make([]writer, groups)
	return writers, inParallel(groups, func(g int) error {
		shard := uint64(g + 1)
		leader, _, ok, err := hosts[1].GetLeaderID(shard)
		if !ok {
			return errors.Join(fmt.Errorf("shard %d has no leader", shard), err)
		}
		session := hosts[leader].GetNoOPSession(shard)
		writers[g] = func(ctx context.Context, command []byte) error {
			ctx, cancel := context.WithTimeout(ctx, time.Minute) // dragonboat needs a deadline
			defer cancel()
			_, err := hosts[leader].SyncPropose(ctx, session, command)
			return err
		}
		return nil
	})
}

// machine keeps the newest command of each key. It takes no snapshots.
type machine map[string][]byte

func newMachine(uint64, uint64) statemachine.IStateMachine { return machine{} }

func (m machine) Update(e statemachine.Entry) (statemachine.Result, error) {
	m[string(e.Cmd[:len(e.Cmd)-valueBytes])] = append([]byte(nil), e.Cmd...)
	return statemachine.Result{}, nil
}

func (machine) Lookup(any) (any, error) { return nil, errors.ErrUnsupported }

func (machine) SaveSnapshot(io.Writer, statemachine.ISnapshotFileCollection, <-chan struct{}) error {
	return nil
}

func (machine) RecoverFromSnapshot(io.Reader, []statemachine.SnapshotFile, <-chan struct{}) error {
	return nil
}

func (machine) Close() error { return nil }
