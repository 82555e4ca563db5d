package dev

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Lab performs the actions of the buttons on the page of 'diarchy dev': it starts a load, and
// kills, pauses and disconnects nodes. Its methods are safe for concurrent use.
type Lab struct {
	run *Run
	// follow is called after every start of a node.
	follow func(*Node)
	// lastUsed is the group that has most recently executed a command, or halted.
	lastUsed  atomic.Pointer[string]
	failovers *failovers

	mu sync.Mutex // held during each action
	// "commands" has the commands that the load writes, and "queries" has example queries to
	// show. If there are no commands, "mute" is the reason.
	commands, queries [][]byte
	mute              string
	client            *client.Client // of the page's form; nil before its first use
	load              *load
	killed            map[*Process]bool // processes that the user has killed
}

// Acts are the actions that Do accepts.
const (
	ActLoad   = "load"   // start steady writes to every group
	ActRest   = "rest"   // stop the steady writes
	ActKill   = "kill"   // send SIGKILL to a node
	ActStart  = "start"  // restart a killed node
	ActPause  = "pause"  // send SIGSTOP to a node
	ActResume = "resume" // send SIGCONT to a node
	ActCut    = "cut"    // cut a node off from all others
	ActHeal   = "heal"   // reconnect a node that was cut off
	ActAfresh = "afresh" // replace the groups of the user's plugin by empty ones
)

// States of a node.
const (
	StateRunning = "running"
	StateEnded   = "ended"
	StatePaused  = "paused"
	StateCut     = "cut off"
)

func newLab(r *Run, follow func(*Node)) *Lab {
	l := &Lab{run: r, follow: follow, killed: map[*Process]bool{}, commands: puts()}
	l.failovers = newFailovers(r.recorder, r.Groups)
	if r.Examples != nil {
		l.setExamples(r.Examples())
	}
	return l
}

func (l *Lab) setExamples(commands, queries [][]byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch l.commands, l.queries, l.mute = commands, queries, ""; {
	case err != nil:
		l.commands, l.mute = nil, err.Error()
	case len(commands) == 0:
		l.mute = "the state machine has no example commands"
	}
}

// Home returns the group that the author of a plugin sees first, or "" if the run has the bundled machine.
func (l *Lab) Home() string {
	if l.run.Builds == nil {
		return ""
	}
	return l.run.groupToTry()
}

// Follows reports whether the run follows the files of a plugin, so that ActAfresh works.
func (l *Lab) Follows() bool { return l.run.Project != nil }

// byLastUse returns the run's groups, with the one that was used last in front. At first, that is the one to try.
func (l *Lab) byLastUse() []Group {
	groups, front := slices.Clone(l.run.Groups), l.run.groupToTry()
	if last := l.lastUsed.Load(); last != nil {
		front = *last
	}
	i := slices.IndexFunc(groups, func(g Group) bool { return g.Name == front })
	groups[0], groups[i] = groups[i], groups[0]
	return groups
}

// Group returns the client with which the page's form reaches a group. All its commands have one caller.
func (l *Lab) Group(name string) (_ *client.Group, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.client == nil {
		if l.client, err = client.New(client.Config{Addresses: l.run.cluster.ClientAddrs()}); err != nil {
			return nil, err
		}
	}
	return l.client.Group(name), nil
}

// suspendClients ends the sessions of the form and the load, because their groups are about to go. The
// result starts the load again, if it ran.
func (l *Lab) suspendClients() (resume func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wasLoaded := l.load != nil
	l.closeClients()
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		wasLoaded = wasLoaded || l.load != nil
		l.closeClients() // those that were opened meanwhile
		if wasLoaded {
			_ = l.begin() // the page shows that there is no load, and why
		}
	}
}

func (l *Lab) closeClients() {
	l.rest()
	if l.client != nil {
		_ = l.client.Close()
		l.client = nil
	}
}

// Timeout returns the time without a heartbeat after which the groups of a run suspect their leaders, as they were
// created. It is 0 if the engines have different ones.
func (l *Lab) Timeout() time.Duration {
	if l.run.keepsOldTiming {
		return 0
	}
	return SameTimeout
}

// NodeState is a node's name, client address and state. A node that has ended or is paused can be cut off too.
type NodeState struct {
	Name, Addr, State string
	IsCut             bool
}

// Nodes returns the states of all nodes, in order.
func (l *Lab) Nodes() []NodeState {
	cl := l.run.cluster
	var out []NodeState
	for _, n := range cl.Nodes {
		out = append(out, NodeState{n.Name, n.ClientAddr(), cl.stateOf(n), cl.isCut(n)})
	}
	return out
}

// needAll returns an error unless every node runs without a fault.
func (cl *Cluster) needAll(purpose string) error {
	var absent []string
	for _, n := range cl.Nodes {
		if cl.stateOf(n) != StateRunning {
			absent = append(absent, n.Name)
		}
	}
	if len(absent) > 0 {
		return fmt.Errorf("every node must take part in %s: restart, resume or reconnect %s first", purpose, english.WordSeries(absent, "and"))
	}
	return nil
}

func (cl *Cluster) stateOf(n *Node) string {
	switch {
	case n.Ended():
		return StateEnded
	case n.Process().paused.Load():
		return StatePaused
	case cl.isCut(n):
		return StateCut
	}
	return StateRunning
}

// Rate returns the number of commands per second that the load writes to each group. It is
// 0 if there are no commands for a load.
func (l *Lab) Rate() int {
	if l.Mute() != "" {
		return 0
	}
	return loadClients * int(1e9/loadPause)
}

// Mute returns the reason why there are no commands for a load, or "".
func (l *Lab) Mute() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mute
}

// Loaded reports whether the load is running.
func (l *Lab) Loaded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.load != nil
}

// Do performs an action. ActLoad, ActRest and ActAfresh need no node. An action that changes nothing
// is no error.
func (l *Lab) Do(act, node string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch act {
	case ActLoad:
		return l.begin()
	case ActRest:
		l.rest()
		return nil
	case ActAfresh:
		if !l.Follows() {
			return errors.New("only a run that follows the files of a plugin can start afresh")
		}
		if !l.Afresh().IsBusy {
			notify.Poke(l.run.Project.Afresh)
		}
		return nil
	}
	cl := l.run.cluster
	i := slices.IndexFunc(cl.Nodes, func(n *Node) bool { return n.Name == node })
	if i < 0 {
		return fmt.Errorf("there is no node %q", node)
	}
	n := cl.Nodes[i]
	wasRunning := cl.stateOf(n) == StateRunning
	if text, isFault := faultTexts[act]; isFault && wasRunning {
		l.failovers.onFault(node, text)
	}
	err := l.doTo(act, n)
	if !wasRunning && cl.stateOf(n) == StateRunning {
		l.failovers.onRecovery(node)
	}
	return err
}

var faultTexts = map[string]string{ActKill: "killed", ActPause: "paused", ActCut: "cut off"}

func (l *Lab) doTo(act string, n *Node) error {
	switch act {
	case ActStart:
		return l.start(n)
	case ActKill:
		if p := n.Process(); !n.Ended() {
			l.killed[p] = true
			p.Kill()
		}
		return nil
	case ActPause, ActResume:
		if n.Ended() {
			return fmt.Errorf("node %s is not running", n.Name)
		}
		if act == ActPause {
			return n.Process().Pause()
		}
		return n.Process().Resume()
	case ActCut:
		return l.run.cluster.Cut(n)
	case ActHeal:
		return l.run.cluster.Heal(n)
	}
	return fmt.Errorf("unknown action %q", act)
}

func (l *Lab) start(n *Node) error {
	if !n.Ended() {
		return nil
	}
	if err := n.Start(); err != nil {
		return err
	}
	l.follow(n)
	return nil
}

// killedByUser reports whether the user has killed a process. It returns true only once for
// each process.
func (l *Lab) killedByUser(p *Process) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	was := l.killed[p]
	delete(l.killed, p)
	return was
}

func (l *Lab) begin() error {
	if l.load != nil {
		return nil
	}
	if l.mute != "" {
		return errors.New(l.mute)
	}
	load, err := startLoad(context.Background(), l.run.cluster, l.run.Groups, l.commands)
	l.load = load
	return err
}

func (l *Lab) rest() {
	if l.load != nil {
		l.load.end()
		l.load = nil
	}
}

// close stops the load. It also resumes and reconnects nodes that otherwise could not stop
// gracefully.
func (l *Lab) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closeClients()
	l.failovers.stop()
	cl := l.run.cluster
	for _, n := range cl.Nodes {
		if cl.stateOf(n) == StatePaused {
			_ = n.Process().Resume() // fails only if the process has exited
		}
		if cl.isCut(n) && l.run.Keep {
			_ = cl.Heal(n) // a node that is cut off cannot stop gracefully, which matters only if its data is kept
		}
	}
}
