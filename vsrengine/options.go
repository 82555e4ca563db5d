package vsrengine

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The options of a group.
const (
	optHeartbeat    = "heartbeat"     // time between two heartbeats of the primary
	optSuspect      = "suspect_after" // shortest silence after which a backup suspects the primary
	optPipeline     = "pipeline"      // largest number of batches in flight; the same on all replicas of a group
	optBatchBytes   = "batch_bytes"   // largest batch; the same on all replicas of a group
	optSnapshotRate = "snapshot_rate" // snapshot bytes sent to one peer per second
	optSegmentBytes = "segment_bytes" // size of one log file
)

var optionKeys = []string{optBatchBytes, optHeartbeat, optPipeline, optSegmentBytes, optSnapshotRate, optSuspect}

const (
	tick                = 10 * time.Millisecond
	defaultHeartbeat    = 20 * time.Millisecond
	defaultPipeline     = 32
	firstPipeline       = 4                      // the default of groups that were created below level.LongPipeline
	defaultSuspect      = 100 * time.Millisecond // the base of all timeouts; silence alone counts only after defaultLoss
	defaultLoss         = 600 * time.Millisecond // TCP sends a lost packet again after 200 ms, and once more after 400 ms
	defaultBatchBytes   = 1 << 20
	defaultSnapshotRate = engine.SnapshotBytesPerSec
	defaultSegmentBytes = 64 << 20
	firstSegmentBytes   = 96 << 10 // small, so that an idle group uses less than 1 MiB of disk, including the files prepared ahead
	smallBatchBytes     = 16 << 10 // a larger batch makes the log reserve more room
	defaultEntryBytes   = 1 << 20
	defaultStallAfter   = 2 * time.Second
	batchBytesCeiling   = 60 << 20
	frameOverhead       = 16 // maximum number of bytes that a batch adds to each command
)

// settings are a replica's validated options, with the defaults filled in.
type settings struct {
	memory               bool
	heartbeat, suspect   time.Duration
	loss                 time.Duration // see vsr.Config.LossTicks; 0 if the user has chosen the timeout
	pipeline             int
	fullBatches          int // how many batches of the largest size may be in flight
	batchBytes           int
	snapshotRate         int
	segmentBytes         int64
	stallAfter           time.Duration
	entryBytes           int
	heartbeatN, suspectN uint64 // in ticks
	silentN              uint64 // see vsr.Config.SilentTicks
}

// checkSettings returns an error if this engine does not support the durability or an option.
func checkSettings(durability string, options map[string]string) error {
	return checkConfig(engine.Config{Durability: durability, Options: options})
}

func checkConfig(c engine.Config) error {
	if _, err := settingsOf(&c); err != nil || c.Level == 0 || c.Level >= level.OptionUnits {
		return err
	}
	for _, key := range []string{optBatchBytes, optSegmentBytes, optSnapshotRate} {
		value, set := c.Options[key]
		if _, err := strconv.Atoi(value); set && err != nil {
			return fmt.Errorf("option %s = %q: nodes of earlier releases read no unit; give the number of bytes, or see 'diarchy upgrade status'", key, value)
		}
	}
	return nil
}

// settingsOf merges configuration and options. An option overrides the configuration
// field of the same meaning.
func settingsOf(c *engine.Config) (settings, error) {
	s := settings{
		heartbeat: defaultHeartbeat, suspect: defaultSuspect, loss: defaultLoss, pipeline: firstPipeline, fullBatches: firstPipeline,
		snapshotRate: defaultSnapshotRate, segmentBytes: defaultSegmentBytes,
		stallAfter: cmp.Or(c.StallAfter, defaultStallAfter), entryBytes: cmp.Or(c.EntryBytesMax, defaultEntryBytes),
	}
	if c.CreatedLevel >= level.LongPipeline {
		s.pipeline = defaultPipeline
	}
	switch c.Durability {
	case "", "disk":
	case "memory":
		s.memory = true
	default:
		return s, fmt.Errorf("durability = %q: engine vsr knows \"disk\" and \"memory\"", c.Durability)
	}
	if base := max(c.Heartbeat, c.Election); base > 0 {
		s.suspect, s.heartbeat, s.loss = base, base/5, 0
	}
	for key, value := range c.Options {
		if err := s.set(key, value); err != nil {
			return s, err
		}
	}
	if s.batchBytes == 0 {
		s.batchBytes = max(defaultBatchBytes, s.entryBytes+frameOverhead)
	}
	s.heartbeatN = max(1, uint64(s.heartbeat/tick))
	s.suspectN = max(s.heartbeatN*2, uint64(s.suspect/tick))
	core := s.core()
	s.silentN = uint64(core.SilentTicks())
	return s, s.check()
}

func (s *settings) set(key, value string) (err error) {
	switch key {
	case optHeartbeat:
		s.heartbeat, err = parseDuration(key, value)
	case optSuspect:
		s.suspect, err = parseDuration(key, value)
		s.loss = 0
	case optPipeline:
		s.pipeline, err = parseNumber(key, value, 1, 64)
		s.fullBatches = s.pipeline
	case optBatchBytes:
		s.batchBytes, err = parseSize(key, value, 4<<10, batchBytesCeiling)
	case optSnapshotRate:
		s.snapshotRate, err = parseSize(key, value, 1<<20, 1<<40)
	case optSegmentBytes:
		var n int
		n, err = parseSize(key, value, 1<<20, 1<<30)
		s.segmentBytes = int64(n)
	default:
		err = fmt.Errorf("option %q: engine vsr has no such option; it has %s", key, strings.Join(optionKeys, ", "))
	}
	return err
}

func (s *settings) check() error {
	switch {
	case s.batchBytes < s.entryBytes+frameOverhead:
		return fmt.Errorf("option %s = %d: a batch must hold the largest entry, %d bytes", optBatchBytes, s.batchBytes, s.entryBytes+frameOverhead)
	case s.batchBytes > batchBytesCeiling:
		return fmt.Errorf("entries of up to %d bytes: the limit of engine vsr is %d", s.entryBytes, batchBytesCeiling-frameOverhead)
	case s.suspect < 2*s.heartbeat && s.loss > 0:
		return fmt.Errorf("%s of %s: above %s, also set %s, to at least twice as much", optHeartbeat, s.heartbeat, s.suspect/2, optSuspect)
	case s.suspect < 2*s.heartbeat:
		return fmt.Errorf("%s of %s: expected at least twice the %s, %s", optSuspect, s.suspect, optHeartbeat, s.heartbeat)
	}
	return nil
}

// core returns the configuration of the protocol core for these settings.
func (s *settings) core() vsr.Config {
	c := vsr.DefaultConfig()
	c.Memory, c.PipelineMax, c.BatchBytesMax = s.memory, s.pipeline, s.batchBytes
	c.HeartbeatTicks = int(s.heartbeatN)
	c.SuspectTicksMin, c.SuspectTicksMax = int(s.suspectN), int(5*s.suspectN)
	if c.LossTicks = int(s.loss / tick); c.LossTicks > 0 {
		// The silence begins up to a heartbeat or a beat before the stall. Arrivals are recorded up to
		// ticksTogether too early, which makes the silence seem longer and each of the three round trips shorter.
		c.BlurTicks = max(c.HeartbeatTicks, beatTicks) + (1+3)*ticksTogether
	}
	c.ResendTicks, c.ViewChangeTicks = int(2*s.heartbeatN), int(2*s.suspectN)
	if s.suspectN >= 2*beatTicks {
		c.RestTicks = restTicks
	}
	if !s.memory {
		c.LargeCommit = 0 // a backup has time to execute the commands while its disk writes the next batch
	}
	c.LoneTicks = 2 * c.HeartbeatTicks // so these messages are fewer than the heartbeats
	c.SyncTicksMax = max(1, int(s.stallAfter/tick))
	c.StallTicksMax = max(c.StallTicksMax, 4*c.ViewChangeTicks)
	return c
}

// leaderGoneAfter is how long a leader may be silent before a follower's status stops
// naming it. An election takes only a fraction of that time, so normally the status
// names the new leader long before.
func (s *settings) leaderGoneAfter() time.Duration { return 20 * s.suspect }

func parseDuration(key, value string) (time.Duration, error) {
	d, err := time.ParseDuration(value)
	if err != nil || d < tick || d > time.Minute {
		return 0, fmt.Errorf("option %s = %q: expected a duration from %s to 1m, such as \"100ms\"", key, value, tick)
	}
	return d, nil
}

func parseNumber(key, value string, low, high int) (int, error) {
	n, err := strconv.Atoi(value)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("option %s = %q: expected a whole number from %d to %d", key, value, low, high)
	}
	return n, nil
}

func parseSize(key, value string, low, high int64) (int, error) {
	n, err := bytesize.Parse(value)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("option %s = %q: expected a size from %d to %d bytes, such as \"16MiB\"", key, value, low, high)
	}
	return int(n), nil
}
