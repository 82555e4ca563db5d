package vsrengine

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// The tests in this file run three replicas with default settings and TLS, far from one another. All times
// are virtual.

var roundTrips = []time.Duration{2 * time.Millisecond, 5 * time.Millisecond, 20 * time.Millisecond, 80 * time.Millisecond}

// distant is one direction of a link with the given round trip, and buffers as large as TCP's grow.
func distant(roundTrip time.Duration) memnet.Quality {
	return memnet.Quality{Delay: roundTrip / 2, RetransmitAfter: 200*time.Millisecond + roundTrip, Window: 16 << 20}
}

// farBubble is like bubble, for three replicas with the given links.
func farBubble(t *testing.T, q memnet.Quality, f func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := testnet.InMemory(q)
		network.TLS = certifier(t)
		c := newClusterOn(t, network, 3)
		defer c.Close()
		f(t, c)
	})
}

// onlyMeasures marks a test that takes long under the race detector, and whose code shorter tests run too.
func onlyMeasures(t *testing.T) {
	if race.Enabled {
		t.Skip("shorter tests run the same code")
	}
}

func atEachDistance(t *testing.T, f func(t *testing.T, c *cluster, roundTrip time.Duration)) {
	for _, roundTrip := range roundTrips {
		t.Run(roundTrip.String(), func(t *testing.T) {
			farBubble(t, distant(roundTrip), func(t *testing.T, c *cluster) { f(t, c, roundTrip) })
		})
	}
}

// certifier returns a function that gives a node a certificate of a new authority.
func certifier(t *testing.T) func(engine.NodeID) *streamnet.TLS {
	pair := func(name string) certs.Pair {
		dir := t.TempDir()
		return certs.Pair{Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+"-key.pem")}
	}
	ca := pair("ca")
	if err := certs.CreateCA(ca, certs.CAOptions{}); err != nil {
		t.Fatal(err)
	}
	return func(id engine.NodeID) *streamnet.TLS {
		name, leaf := string(id), pair("node")
		if err := certs.CreateLeaf(ca, leaf, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: name}}); err != nil {
			t.Fatal(err)
		}
		s, err := certs.LoadNode(certs.Files{CA: ca.Cert, Cert: leaf.Cert, Key: leaf.Key}, name, nil)
		if err != nil {
			t.Fatal(err)
		}
		return &streamnet.TLS{Server: s.PeerServer(), Client: s.PeerClient()}
	}
}

// setLinks sets the quality of all links to and from a replica.
func (n *node) setLinks(q memnet.Quality) {
	for _, other := range n.c.Others(n) {
		n.c.Network.Memory().SetQuality(string(n.ID), string(other.ID), q)
		n.c.Network.Memory().SetQuality(string(other.ID), string(n.ID), q)
	}
}

// setSync sets how long the syncs of a replica take, from its next start on.
func (n *node) setSync(d time.Duration) {
	n.Config.DiskFaults = engine.NewDiskFaults()
	n.Config.DiskFaults.Set(engine.DiskFault{Slow: d})
}

// found starts the group, and returns its first primary when that has committed a command.
func (c *cluster) found() *node {
	c.T.Helper()
	c.Start()
	l := c.nextLeader(c.Nodes)
	l.Write("first")
	return l
}

// nextLeader returns as soon as one of the replicas accepts commands.
func (c *cluster) nextLeader(among []*node) *node {
	c.T.Helper()
	for end := time.Now().Add(within); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if i := slices.IndexFunc(among, func(n *node) bool { return n.E.Status().Role == engine.RoleLeader }); i >= 0 {
			return among[i]
		}
	}
	c.T.Fatalf("no leader\n%s", c.Describe())
	return nil
}

// load sends commands at random times, and requires that all are committed. It returns their mean latency.
func (n *node) load(perSecond int, length time.Duration) time.Duration {
	n.c.T.Helper()
	type sent struct {
		ref uint64
		at  time.Time
	}
	queue, done := make(chan sent, 1<<16), make(chan time.Duration)
	go func() {
		var sum, count time.Duration
		defer func() { done <- sum / max(count, 1) }()
		for s := range queue {
			if err := n.Outcome(s.ref).Err; err != nil {
				n.c.T.Errorf("after %d commands: %v", count, err)
				return
			}
			sum, count = sum+time.Since(s.at), count+1
		}
	}()
	data := strings.Repeat("c", 256)
	for end := time.Now().Add(length); time.Now().Before(end) && !n.c.T.Failed(); {
		time.Sleep(time.Duration(n.c.rng.ExpFloat64() * float64(time.Second) / float64(perSecond)))
		queue <- sent{n.Send(data)[0], time.Now()}
	}
	close(queue)
	return <-done
}

func (c *cluster) requireTerm(term uint64) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if n.E != nil && uint64(n.E.Status().Term) != term {
			c.T.Fatalf("expected term %d\n%s", term, c.Describe())
		}
	}
}

var firstTerm = uint64(termOf(0))

func TestLeaderStaysUnderLoss_extended(t *testing.T) { leaderStays(t, 10*time.Second) }

func TestLeaderStaysUnderLoss_long(t *testing.T) {
	onlyMeasures(t)
	leaderStays(t, 10*time.Minute)
}

// leaderStays loses 1 % of the packets, first of a busy group and then of an idle one.
func leaderStays(t *testing.T, length time.Duration) {
	atEachDistance(t, func(t *testing.T, c *cluster, roundTrip time.Duration) {
		l := c.found()
		q := distant(roundTrip)
		q.Loss, q.Jitter = 0.01, roundTrip/5
		c.Network.Memory().SetQualityAll(q)
		l.load(100, length)
		time.Sleep(length)
		l.Write("last")
		c.requireTerm(firstTerm)
	})
}

// Both backups hear nothing for as long as two losses in a row take. The stalls begin at all distances from the
// last heartbeat or beat.
func TestLeaderStaysAfterTwoLossesInARow_extended(t *testing.T) {
	onlyMeasures(t)
	for name, idle := range map[string]time.Duration{"busy": 0, "resting": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			atEachDistance(t, func(t *testing.T, c *cluster, roundTrip time.Duration) {
				l := c.found()
				for range 30 {
					l.load(30, time.Second)
					time.Sleep(idle)
					undo := c.Network.Memory().Inject(memnet.Fault{From: []string{string(l.ID)}, Cut: true})
					time.Sleep(3 * distant(roundTrip).RetransmitAfter)
					undo()
					l.Write("after")
					c.requireTerm(firstTerm)
				}
			})
		})
	}
}

// failOver returns the time from the leader's failure until another replica has committed a command.
func (c *cluster) failOver(l *node, fail func()) time.Duration {
	c.T.Helper()
	begun := time.Now()
	fail()
	c.nextLeader(c.Others(l)).Write("next")
	took := time.Since(begun)
	c.T.Log(took)
	return took
}

func TestKilledLeaderIsReplacedAtOnce_extended(t *testing.T) {
	for name, idle := range map[string]time.Duration{"busy": 0, "resting": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			atEachDistance(t, func(t *testing.T, c *cluster, roundTrip time.Duration) {
				for _, n := range c.Nodes {
					n.setSync(time.Millisecond)
				}
				l := c.found()
				l.load(300, time.Second)
				time.Sleep(idle)
				if took := c.failOver(l, func() { _ = l.Streams.Close() }); took > 5*roundTrip+100*time.Millisecond {
					t.Errorf("writes stopped for %s", took)
				}
			})
		})
	}
}

func TestSilentLeaderIsReplaced(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	for suspect, limit := range map[string]time.Duration{"": time.Second, "100ms": 300 * time.Millisecond} {
		for _, idle := range []time.Duration{0, 5 * time.Second} {
			t.Run(fmt.Sprintf("%s=%s/idle=%s", optSuspect, suspect, idle), func(t *testing.T) {
				farBubble(t, distant(roundTrip), func(t *testing.T, c *cluster) {
					c.suspectAfter(suspect)
					c.Start()
					l := c.Leader()
					l.load(100, time.Second)
					time.Sleep(idle)
					if took := c.failOver(l, func() { c.Network.Memory().Isolate(string(l.ID)) }); took > limit {
						t.Errorf("writes stopped for %s", took)
					}
					time.Sleep(limit)
					if l.E.Status().Role == engine.RoleLeader {
						t.Errorf("%s leads without a quorum", l.ID)
					}
				})
			})
		}
	}
}

func TestFoundingNeedsNoViewChange(t *testing.T) {
	atEachDistance(t, func(t *testing.T, c *cluster, _ time.Duration) {
		c.found().load(100, 2*time.Second)
		c.requireTerm(firstTerm)
	})
}

func TestViewChangeEndsOnSlowDisks(t *testing.T) {
	for _, sync := range []time.Duration{100 * time.Millisecond, 400 * time.Millisecond} {
		for _, suspect := range []string{"", "100ms"} {
			t.Run(fmt.Sprintf("%s/%s=%s", sync, optSuspect, suspect), func(t *testing.T) {
				farBubble(t, distant(20*time.Millisecond), func(t *testing.T, c *cluster) {
					c.suspectAfter(suspect)
					for _, n := range c.Nodes {
						n.setSync(0)
					}
					l := c.found()
					l.load(20, time.Second) // a backup that is not connected yet would notice the stop late, and the other would aim at ever higher views
					for _, n := range c.Nodes {
						n.Config.DiskFaults.Set(engine.DiskFault{Slow: sync})
					}
					l.Stop()
					l = c.Leader()
					term := uint64(l.E.Status().Term)
					l.load(20, 5*time.Second)
					c.requireTerm(term)
					if suspect == "" && sync == 100*time.Millisecond {
						c.requireTerm(firstTerm + 1)
					}
				})
			})
		}
	}
}

// A view change then takes longer than its timeout can double, and every write longer than stall_after.
func TestGroupServesOnVerySlowDisks_extended(t *testing.T) {
	for _, sync := range []time.Duration{time.Second, 3 * time.Second} {
		t.Run(sync.String(), func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				for _, n := range c.Nodes {
					n.setSync(0)
				}
				l := c.found()
				l.load(20, time.Second)
				for _, n := range c.Others(l) {
					n.Config.DiskFaults.Set(engine.DiskFault{Slow: sync})
					defer n.Config.DiskFaults.Set(engine.DiskFault{})
				}
				l.Stop()
				l = c.Leader()
				term := uint64(l.E.Status().Term)
				for range 5 {
					l.Write("a")
				}
				c.requireTerm(term)
			})
		})
	}
}

// A follower ten times as far away, or with a disk ten times as slow, follows and costs at most 5 %.
func TestSlowFollowerCostsLittle_extended(t *testing.T) {
	onlyMeasures(t)
	const sync = 5 * time.Millisecond
	for _, roundTrip := range []time.Duration{5 * time.Millisecond, 80 * time.Millisecond} {
		latency := func(t *testing.T, slow func(*node)) (mean time.Duration) {
			farBubble(t, distant(roundTrip), func(t *testing.T, c *cluster) {
				for _, n := range c.Nodes {
					n.setSync(sync)
				}
				c.Start()
				f := c.Others(c.nextLeader(c.Nodes))[0]
				f.Stop()
				slow(f)
				f.Start()
				l := c.Leader()
				term := uint64(l.E.Status().Term)
				l.load(100, 10*time.Second)
				mean = l.load(300, 5*time.Second)
				time.Sleep(10*roundTrip + 20*sync)
				if f.Host.Through() != l.Host.Through() {
					t.Errorf("%s is behind\n%s", f.ID, c.Describe())
				}
				c.requireTerm(term)
			})
			return mean
		}
		t.Run(roundTrip.String(), func(t *testing.T) {
			usual := latency(t, func(*node) {})
			far := latency(t, func(n *node) { n.setLinks(distant(10 * roundTrip)) })
			disk := latency(t, func(n *node) { n.setSync(10 * sync) })
			t.Logf("a write takes %s; %s with a far follower, %s with a slow disk", usual, far, disk)
			if max(far, disk) > usual*105/100 {
				t.Fail()
			}
		})
	}
}

// A follower that catches up keeps a long link busy, and the link carries little twice.
func TestCatchUpFillsTheLink_extended(t *testing.T) {
	onlyMeasures(t)
	const size, perSecond = 48 << 20, 12 << 20
	for _, source := range []string{"log", "snapshot"} {
		for _, roundTrip := range []time.Duration{5 * time.Millisecond, 80 * time.Millisecond} {
			t.Run(fmt.Sprint(source, "/", roundTrip), func(t *testing.T) {
				farBubble(t, distant(roundTrip), func(t *testing.T, c *cluster) {
					l := c.found()
					f := c.Others(l)[0]
					f.Host.UntilThrough(l.Host.Through())
					f.Stop()
					if source == "log" {
						l.Write(slices.Repeat([]string{strings.Repeat("c", 256<<10)}, size>>18)...)
					}
					for i := 0; source == "snapshot" && i < 4; i++ {
						for range 3 * firstPipeline {
							l.Write("c")
						}
						l.Snapshot(strings.Repeat("s", i/3*size))
					}
					q := distant(roundTrip)
					q.Bandwidth = perSecond
					f.setLinks(q)
					f.Start()
					c.Until("the follower follows", func() bool { return f.E.Status().Leader != "" })
					began := time.Now().Add(4 * roundTrip) // when the connection for bulk data is open
					f.Host.UntilThrough(l.Host.Through())
					if share := size / time.Since(began).Seconds() / perSecond; share < 0.8 || share > 1.1 {
						t.Errorf("it has used %.2f of the link", share)
					} else {
						t.Logf("%.2f", share)
					}
				})
			})
		}
	}
}
