//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/lab/topology"
)

// A hub has the sites of one cluster. Its thread delays their packets.
type hub struct {
	nodes int
	sites []*site
	done  chan struct{}

	mu       sync.Mutex
	links    [nodesMax][nodesMax]link // from, to
	ports    [nodesMax]link           // what a site sends passes its port first
	firewall firewall                 // nil lets all pass
	closed   bool
	// dialling is held for reading during a dial, so that no site is closed meanwhile.
	dialling sync.RWMutex

	// Only the hub's thread uses these, until it is done. Nothing in a queue overtakes.
	packets [nodesMax][nodesMax][]waiting
	late    lateness
}

// waiting is a packet on a link.
type waiting struct {
	due    time.Time
	packet []byte
}

const (
	packetsMax = 1 << 14 // on one link; further ones are lost
	burstMax   = 16      // how many packets the hub reads from a site before it looks at the time again
	// idleMax is the longest sleep of a hub, and so the time in which it notices that it is closed.
	idleMax = 100 * time.Millisecond
)

func newHub(where topology.Topology, mtu int) (*hub, error) {
	h := &hub{nodes: len(where.Voters), done: make(chan struct{})}
	for i := range h.nodes {
		s, err := newSite(i, mtu)
		if err != nil {
			h.closeSites()
			return nil, err
		}
		h.sites = append(h.sites, s)
	}
	h.eachLink(func(from, to int, l *link) { l.delay = micros(where.RTT(where.Voters[from], where.Voters[to])) / 2 })
	go h.run()
	return h, nil
}

// eachLink lets f read and change the links.
func (h *hub) eachLink(f func(from, to int, l *link)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for from := range h.nodes {
		for to := range h.nodes {
			f(from, to, &h.links[from][to])
		}
	}
}

// setPort limits what a node sends to all others together.
func (h *hub) setPort(node int, port link) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ports[node] = port
}

// forgetConnections ends the TCP connections between the sites, without their knowing. New ones work.
func (h *hub) forgetConnections() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.firewall = firewall{}
}

// dial connects to a node from its own site: a client is beside every node that it talks to.
func (h *hub) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	h.dialling.RLock()
	defer h.dialling.RUnlock()
	host, _, _ := net.SplitHostPort(addr)
	for i, s := range h.sites {
		if host == ip(i).String() {
			return s.dial(ctx, addr)
		}
	}
	return nil, fmt.Errorf("no node has the address %s", addr)
}

func (h *hub) close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	<-h.done
	h.closeSites()
}

func (h *hub) closeSites() {
	h.dialling.Lock()
	defer h.dialling.Unlock()
	for _, s := range h.sites {
		s.close()
	}
	h.sites = nil
}

func (h *hub) run() {
	defer close(h.done)
	bePunctual()
	fds := make([]unix.PollFd, h.nodes)
	for i, s := range h.sites {
		fds[i] = unix.PollFd{Fd: int32(s.tun), Events: unix.POLLIN}
	}
	for buf := make([]byte, mtuMax); ; {
		wait := unix.NsecToTimespec(int64(max(0, time.Until(h.deliver()))))
		if _, err := unix.Ppoll(fds, &wait, nil); err != nil {
			continue // a signal
		}
		h.mu.Lock()
		for i := range h.sites {
			if fds[i].Revents&unix.POLLIN != 0 {
				h.receive(i, buf)
			}
		}
		closed := h.closed
		h.mu.Unlock()
		if closed {
			return
		}
	}
}

// bePunctual takes a thread for good, and asks Linux to wake it on time and before the nodes.
// What is refused shows in the lateness of packets.
func bePunctual() {
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	_ = unix.SchedSetAttr(0, &unix.SchedAttr{Runtime: uint64(100 * time.Microsecond)}, 0)
	_, _ = unix.Write(favourFD, fmt.Appendln(nil, unix.Gettid()))
}

// receive queues packets that a site has sent.
func (h *hub) receive(from int, buf []byte) {
	for range burstMax {
		n, err := unix.Read(h.sites[from].tun, buf)
		if err != nil {
			return
		}
		to := int(buf[19]) - 1 // the last byte of the destination in an IPv4 header
		if n < 20 || buf[0]>>4 != 4 || to < 0 || to >= h.nodes || len(h.packets[from][to]) >= packetsMax {
			continue
		}
		sent, ok := h.ports[from].accept(time.Now(), n)
		if !ok || h.firewall != nil && !h.firewall.admits(buf[:n]) {
			continue
		}
		if due, ok := h.links[from][to].accept(sent, n); ok {
			q := h.packets[from][to]
			if len(q) > 0 && due.Before(q[len(q)-1].due) {
				due = q[len(q)-1].due
			}
			h.packets[from][to] = append(q, waiting{due: due, packet: bytes.Clone(buf[:n])})
		}
	}
}

// deliver passes on what is due, and returns when to look again.
func (h *hub) deliver() time.Time {
	now := time.Now()
	next := now.Add(idleMax)
	for to, s := range h.sites {
		for from := range h.nodes {
			q := h.packets[from][to]
			for ; len(q) > 0 && !q[0].due.After(now); q = q[1:] {
				h.late.record(time.Since(q[0].due))
				_, _ = unix.Write(s.tun, q[0].packet) // a packet may be lost
				q[0] = waiting{}
			}
			h.packets[from][to] = q
			if len(q) > 0 && q[0].due.Before(next) {
				next = q[0].due
			}
		}
	}
	return next
}
