package raftengine

import (
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// diskFaultBackend applies engine.DiskFaults to a backend. raft-wal and bbolt open their files
// themselves, so the faults cannot be injected into a file system. Instead, each call first
// runs the faults for the writes and fsyncs that the store is going to make.
type diskFaultBackend struct {
	backend
	faults *engine.DiskFaults
	// appendSyncs is how many fsyncs an append takes.
	appendSyncs int
}

// boltSyncs is how many fsyncs a bbolt transaction takes. It applies to raft-wal too,
// because both stores keep raft's term and vote in bbolt.
const boltSyncs = 2

func newDiskFaultBackend(back backend, kind string, faults *engine.DiskFaults) backend {
	syncs := boltSyncs
	if kind != storeBolt {
		syncs = 1
	}
	return &diskFaultBackend{backend: back, faults: faults, appendSyncs: syncs}
}

func (b *diskFaultBackend) sync(times int) error {
	for range times {
		if err := b.faults.Sync(); err != nil {
			return err
		}
	}
	return nil
}

func (b *diskFaultBackend) StoreLog(l *raft.Log) error { return b.StoreLogs([]*raft.Log{l}) }

func (b *diskFaultBackend) StoreLogs(logs []*raft.Log) error {
	if err := b.faults.Store(); err != nil {
		return err
	}
	if err := b.sync(b.appendSyncs); err != nil {
		return err
	}
	return b.backend.StoreLogs(logs)
}

func (b *diskFaultBackend) DeleteRange(low, high uint64) error {
	if err := b.sync(boltSyncs); err != nil {
		return err
	}
	return b.backend.DeleteRange(low, high)
}

func (b *diskFaultBackend) Set(key, value []byte) error {
	if err := b.sync(boltSyncs); err != nil {
		return err
	}
	return b.backend.Set(key, value)
}

func (b *diskFaultBackend) SetUint64(key []byte, value uint64) error {
	if err := b.sync(boltSyncs); err != nil {
		return err
	}
	return b.backend.SetUint64(key, value)
}
