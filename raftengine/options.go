package raftengine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/storage"
)

// Values of Options["log_store"].
const (
	storeJournal = "journal"
	storeWAL     = "wal"
	storeBolt    = "boltdb"
	storeMemory  = "memory"
)

const (
	defaultTrailing      = 10_240
	defaultHeartbeat     = time.Second
	defaultEntryBytes    = 4 << 20
	defaultStallAfter    = 2 * time.Second
	timeoutMin           = 5 * time.Millisecond // raft's own minimum
	trailingLogsOption   = "trailing_logs"
	logStoreOption       = "log_store"
	packedOption         = "packed"
	stockOption          = "stock"
	heartbeatOption      = "heartbeat"
	electionOption       = "election"
	durabilityInMemory   = "memory"
	maxAppendEntries     = 1024 // raft's own maximum
	appendBytesMax       = 8 << 20
	transportTimeout     = 10 * time.Second
	pooledConnsMax       = 3 // for each peer
	commitTimeoutMax     = 50 * time.Millisecond
	logCacheEntries      = 10_000
	logCacheBytes        = 64 << 20
	snapshotIntervalNone = 10_000 * time.Hour
)

// settings are a replica's options, validated and with defaults filled in.
type settings struct {
	logStore            string // "": the existing store, or defaultStore for a new replica
	numbering           numbering
	numberingIsSet      bool
	stock               bool // only the additions that are mends (stock.go)
	trailing            uint64
	trailingIsSet       bool
	heartbeat, election time.Duration
	stallAfter          time.Duration
	entryBytes          int
}

var optionKeys = []string{electionOption, heartbeatOption, logStoreOption, packedOption, stockOption, trailingLogsOption}

// Driver returns this engine's entry for cmd/cli's table of engines.
func Driver() engine.Driver {
	return engine.Driver{
		New: New, Check: checkSettings, CheckConfig: checkConfig, Recover: Recover, Features: features, SupportsFS: supportsFS, ApplyBacklog: applyBacklog,
		Timeouts: map[string]string{heartbeatOption: defaultHeartbeat.String(), electionOption: defaultHeartbeat.String()},
	}
}

// supportsFS is false for the old stores, whose libraries open their files themselves.
func supportsFS(options map[string]string) bool {
	s, err := parseOptions(options)
	return err == nil && s.logStore != storeWAL && s.logStore != storeBolt
}

// checkSettings returns an error if this engine does not support the durability or an option.
func checkSettings(durability string, options map[string]string) error {
	return checkConfig(engine.Config{Durability: durability, Options: options})
}

func checkConfig(c engine.Config) error {
	if c.Durability == durabilityInMemory {
		return fmt.Errorf("durability = %q: engine raft always keeps its log on disk; use \"disk\", or engine vsr", c.Durability)
	}
	if c.Durability != "" && c.Durability != "disk" {
		return fmt.Errorf("durability = %q: engine raft knows only \"disk\"", c.Durability)
	}
	c.Dir = "any"
	s, err := settingsOf(&c)
	stock, named := c.Options[stockOption] // earlier releases refuse the key, whatever its value
	switch {
	case err != nil:
		return err
	case s.logStore == storeJournal && defaultStore(c.Level) != storeJournal:
		return needsUpgrade(logStoreOption, storeJournal)
	case named && c.Level != 0 && c.Level < level.RaftStock:
		return needsUpgrade(stockOption, stock)
	}
	return nil
}

func needsUpgrade(key, value string) error {
	return fmt.Errorf("option %s = %q: nodes of an earlier release cannot read it; upgrade them first, see 'diarchy upgrade status'", key, value)
}

func memoryStoreError() error {
	return fmt.Errorf("option %s = %q forgets log and votes when the process ends and is for tests only; use %q", logStoreOption, storeMemory, storeJournal)
}

func parseOptions(options map[string]string) (settings, error) {
	s := settings{numbering: 1, trailing: defaultTrailing}
	for key, value := range options {
		if err := s.set(key, value); err != nil {
			return s, err
		}
	}
	if s.stock {
		err := s.applyStock()
		return s, err
	}
	return s, nil
}

func (s *settings) set(key, value string) (err error) {
	switch key {
	case logStoreOption:
		s.logStore = value
		if !slices.Contains([]string{storeJournal, storeWAL, storeBolt, storeMemory}, value) {
			err = fmt.Errorf("option %s = %q: expected %q, %q or %q", key, value, storeJournal, storeWAL, storeBolt)
		}
	case trailingLogsOption:
		s.trailingIsSet = true
		if s.trailing, err = strconv.ParseUint(value, 10, 63); err != nil {
			err = fmt.Errorf("option %s = %q: expected a whole number of entries", key, value)
		}
	case packedOption:
		s.numberingIsSet = true
		var packed bool
		if packed, err = parseSwitch(key, value); packed {
			s.numbering = packMax
		}
	case stockOption:
		s.stock, err = parseSwitch(key, value)
	case heartbeatOption:
		s.heartbeat, err = parseTimeout(key, value)
	case electionOption:
		s.election, err = parseTimeout(key, value)
	default:
		err = fmt.Errorf("option %q: engine raft has no such option; it has %s", key, strings.Join(optionKeys, ", "))
	}
	return err
}

func parseSwitch(key, value string) (bool, error) {
	if value != "true" && value != "false" {
		return false, fmt.Errorf("option %s = %q: expected \"true\" or \"false\"", key, value)
	}
	return value == "true", nil
}

func parseTimeout(key, value string) (time.Duration, error) {
	d, err := time.ParseDuration(value)
	if err != nil || d < timeoutMin {
		return 0, fmt.Errorf("option %s = %q: expected a duration of at least %s, such as \"1s\"", key, value, timeoutMin)
	}
	return d, nil
}

// settingsOf merges options and configuration. An option overrides the configuration field.
func settingsOf(c *engine.Config) (settings, error) {
	s, err := parseOptions(c.Options)
	if err != nil {
		return s, err
	}
	// The default is never stored as an option, which would differ from the configuration that has created the group.
	if !s.numberingIsSet && !s.stock && c.OriginalLevel >= level.RaftPacked {
		s.numbering = packMax
	}
	s.heartbeat, s.election = cmp.Or(s.heartbeat, c.Heartbeat), cmp.Or(s.election, c.Election)
	if s.heartbeat == 0 {
		s.heartbeat = defaultHeartbeat
		if s.election > 0 {
			s.heartbeat = min(s.heartbeat, s.election)
		}
	}
	s.election = cmp.Or(s.election, s.heartbeat)
	s.stallAfter = cmp.Or(c.StallAfter, defaultStallAfter)
	s.entryBytes = cmp.Or(c.EntryBytesMax, defaultEntryBytes)
	return s, s.check(c.Dir)
}

// logSource determines which log store the replica uses.
func (s *settings) logSource(c *engine.Config, dir directory, counters oldstore.Collector) (*logSource, error) {
	if _, simulated := dir.fs.(interface{ SimulatedLogFileBytes() int64 }); simulated && s.stock {
		s.logStore = storeJournal // bbolt needs real files, and clustersim is to run the rest of option stock
	}
	kind, fresh, err := storeOf(s.logStore, defaultStore(c.Level), dir)
	if err != nil {
		return nil, err
	}
	if (kind == storeWAL || kind == storeBolt) && dir.fs != storage.OS {
		return nil, fmt.Errorf("the log store %q works only on the real file system: leave Config.FS nil, or use option %s = %q without option %s",
			kind, logStoreOption, storeJournal, stockOption)
	}
	return &logSource{kind: kind, fresh: fresh, stock: s.stock, conf: c, dir: dir, log: c.Logger, counters: counters}, nil
}

// defaultStore returns the log store of a new replica. Earlier releases cannot read the journal,
// so below level.RaftJournal the default is raft-wal. Level 0 means the newest level.
func defaultStore(nodeLevel int) string {
	if nodeLevel != 0 && nodeLevel < level.RaftJournal {
		return storeWAL
	}
	return storeJournal
}

func (s *settings) check(dir string) error {
	switch {
	case s.heartbeat < timeoutMin:
		return fmt.Errorf("heartbeat of %s: expected at least %s", s.heartbeat, timeoutMin)
	case s.election < s.heartbeat:
		return fmt.Errorf("election timeout of %s: expected at least the heartbeat timeout, %s", s.election, s.heartbeat)
	case s.entryBytes > logstore.EntryBytesMax:
		return fmt.Errorf("entries of up to %d bytes: raft's log stores accept at most %d", s.entryBytes, logstore.EntryBytesMax)
	case dir == "" && s.logStore == "":
		s.logStore = storeMemory
	case dir == "" && s.logStore != storeMemory:
		return fmt.Errorf("option %s = %q needs a directory", logStoreOption, s.logStore)
	case dir != "" && s.logStore == storeMemory:
		return memoryStoreError()
	}
	return nil
}
