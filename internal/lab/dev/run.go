package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/trace"
)

// Group is one of the run's groups, with the engine on which it is created.
type Group struct{ Name, Engine string }

// Run is one run of `diarchy dev`.
type Run struct {
	// Binary is the path of the diarchy program. Command is what a user types to run it.
	Binary, Command string
	// Dir holds all data. It is removed after the run unless Keep is set.
	Dir      string
	Keep     bool
	Nodes    int
	AnyPorts bool
	LogLevel string
	// All groups run the plugin named Machine, with a replica on every node. For the bundled
	// plugin, Plugin returns its configuration block. If its argument is true, the block is for a
	// plugin that corrupts its state.
	Groups  []Group
	Machine string
	Plugin  func(broken bool) string
	// For the user's plugin, Builds has the blocks. Present is the label of the build to which the
	// groups are brought, or "" if they stay as they are.
	Builds  *Builds
	Present string
	// Project is set if the run follows the files of the user's plugin.
	Project *Project
	// Deploy is the nodes' block "deploy"; "" for none.
	Deploy string
	// Engines are the names of the program's engines, between which groups can switch.
	Engines []string
	// Examples returns commands and queries that the user's machine accepts. It is nil for
	// the bundled machine.
	Examples func() (commands, queries [][]byte, err error)
	// Debug is nil unless the user debugs the plugin. The run must then have one node and one group.
	Debug *Debug
	// Break makes Check fail in one of the ways in Breaks.
	Break string
	Out   io.Writer
	// The first signal on Signals stops the run gracefully, a second signal stops it at once.
	Signals <-chan os.Signal
	// Parent makes the run stop when the parent process exits.
	Parent bool
	// Abandoned is set when the run stopped because its parent exited.
	Abandoned bool
	// Site starts the page that shows and controls the cluster. The returned function stops
	// the page. If Site is nil, there is no page.
	Site func(*Lab, net.Listener) (stop func())

	cluster  *Cluster
	recorder *trace.Recorder
	// keepsOldTiming: see oldTiming.
	keepsOldTiming bool
	news           news
}

// Debug describes a plugin that the user or a debugger starts.
type Debug struct {
	// Socket is where the node finds the plugin. Advice tells the user what to do first.
	Socket, Advice string
	// Run is called when the node waits for the plugin. It must return when its context ends. If it
	// returns earlier, the run ends.
	Run func(context.Context) error
}

const (
	startWithin = 60 * time.Second
	closeWithin = 20 * time.Second
	closeSoon   = time.Second
	sameSignal  = 300 * time.Millisecond
)

var (
	errInterrupted = errors.New("interrupted")
	errParentGone  = errors.New("the parent process has exited")
	errKilled      = errors.New("stopped at once; with --data-dir, all acknowledged writes are on disk")
)

// Serve starts the cluster, prints some commands to try, and runs until a signal stops it.
func (r *Run) Serve(ctx context.Context) error {
	return r.runUntilStopped(ctx, func(ctx context.Context) error {
		statuses, err := r.start(ctx)
		if err == nil && r.Builds != nil && r.Debug == nil {
			err = r.bringGroups(ctx, statuses)
		}
		if err != nil {
			return err
		}
		ctx, end := context.WithCancel(ctx)
		defer end()
		w := &watch{ctx: ctx, ended: make(chan ending)}
		lab := newLab(r, w.follow)
		defer lab.close()
		if r.Site != nil {
			stop, err := r.openSite(lab)
			if err != nil {
				return err
			}
			defer stop()
		}
		r.introduce(statuses, lab)
		if r.Debug == nil {
			var following sync.WaitGroup
			defer following.Wait()
			defer end()
			for _, g := range r.Groups {
				following.Go(func() { r.reportStops(ctx, g.Name) })
			}
			if r.Project != nil {
				following.Go(func() { r.follow(ctx, lab) })
				for _, g := range r.Groups {
					following.Go(func() { r.echo(ctx, lab, g.Name) })
				}
			}
			return r.watch(w, lab)
		}
		debugged := make(chan error, 1)
		go func() {
			defer end()
			debugged <- r.Debug.Run(ctx)
		}()
		err = r.watch(w, lab)
		end()
		return errors.Join(err, <-debugged)
	})
}

// openSite starts the page and prints its address.
func (r *Run) openSite(lab *Lab) (stop func(), err error) {
	preferred := sitePort
	if r.AnyPorts {
		preferred = 0
	}
	port, err := Port(preferred, map[int]bool{})
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", Loopback(port))
	if err != nil {
		return nil, fmt.Errorf("serve the page: %w", err)
	}
	shows := "the groups side by side"
	if lab.Home() != "" {
		shows = "your machine, a form for its commands"
	}
	fmt.Fprintf(r.Out, "\nwatch: http://%s/ (%s, and buttons that break things)\n", l.Addr(), shows)
	return r.Site(lab, l), nil
}

// runUntilStopped runs f until it returns, a signal arrives or the parent exits. Then it stops
// every process.
func (r *Run) runUntilStopped(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	hurry := make(chan struct{})
	go r.listen(ctx, cancel, hurry)
	if r.Parent {
		go watchParent(ctx, cancel)
	}
	err := f(ctx)
	cause := context.Cause(ctx)
	if errors.Is(cause, errParentGone) {
		r.Abandoned = true
		if r.cluster != nil {
			r.cluster.Kill()
		}
		return cause
	}
	err = errors.Join(err, r.end(hurry))
	if errors.Is(cause, errInterrupted) && !errors.Is(err, errKilled) {
		return nil
	}
	return err
}

// listen stops the run gracefully after the first signal and at once after the second.
func (r *Run) listen(ctx context.Context, cancel context.CancelCauseFunc, hurry chan<- struct{}) {
	select {
	case <-r.Signals:
		fmt.Fprintln(r.Out, "\nstopping; press Ctrl-C again to stop at once")
		cancel(errInterrupted)
	case <-ctx.Done():
	}
	// Programs such as timeout(1) send one signal twice: to this process and to its process
	// group. So a second signal counts only if it arrives more than sameSignal after the
	// first.
	for first := time.Now(); ; {
		<-r.Signals
		if time.Since(first) > sameSignal {
			close(hurry)
			return
		}
	}
}

// watchParent stops the run when the parent process exits. It polls the parent's id,
// because a process is not notified when its parent exits.
func watchParent(ctx context.Context, cancel context.CancelCauseFunc) {
	parent := os.Getppid()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if os.Getppid() != parent {
				cancel(errParentGone)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// end stops the cluster gracefully, or at once if the given channel is closed.
func (r *Run) end(hurry <-chan struct{}) error {
	if r.cluster == nil {
		return nil
	}
	// Without a data directory to keep, a graceful stop has no use. It would also take long:
	// when all nodes stop at once, no node is left that could take over leadership.
	within := closeWithin
	if !r.Keep {
		within = closeSoon
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- r.cluster.Close(ctx) }()
	select {
	case err := <-closed:
		if !r.Keep {
			return nil
		}
		return err
	case <-hurry:
		r.cluster.Kill()
		return errKilled
	}
}

// blocks returns the plugin and group blocks of the i-th node, counted from 0.
func (r *Run) blocks(i int) (text string) {
	if r.Plugin != nil {
		text = r.Plugin(r.Break == breakCorrupt && i == r.Nodes-1)
	}
	if !r.keepsOldTiming {
		text += sameTiming
	}
	for _, g := range r.Groups {
		options := ""
		if r.keepsOldTiming && g.Engine == "vsr" {
			options = oldTiming
		}
		text += fmt.Sprintf("\ngroup %s {\n  engine   = %s\n  machine  = %s\n  replicas = %d\n%s}\n",
			Quote(g.Name), Quote(g.Engine), Quote("plugin:"+cmp.Or(r.Present, r.Machine)), r.Nodes, options)
	}
	return text + r.Deploy
}

// engineOf returns what a group runs on now. One in a kept directory may have switched.
func engineOf(s *pb.GroupStatusResponse) string { return s.GetInfo().GetSpec().GetEngine() }

// start starts the cluster and waits until all replicas of every group are running, or halted at
// a command of the user's plugin. It returns the status of each group.
func (r *Run) start(ctx context.Context) ([]*pb.GroupStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	config, started := ClusterConfig{
		Binary: r.Binary, Dir: r.Dir, Nodes: r.Nodes, AnyPorts: r.AnyPorts, LogLevel: r.LogLevel,
		BlocksOf: r.blocks, Builds: r.Builds, Faults: r.Site != nil && runtime.GOOS != "windows",
	}, AllRunning(r.Nodes)
	r.recorder, r.keepsOldTiming = trace.NewRecorder(recordedEvents), hasOldTiming(r.Dir)
	if r.Site != nil { // only the page shows failovers
		config.Recorder = r.recorder
	}
	if r.Builds != nil {
		running := started
		started = func(s *pb.GroupStatusResponse) error {
			if machineOf(s).GetState() == "halted" {
				return settled()(s)
			}
			return cmp.Or(running(s), settled()(s))
		}
	}
	if r.Debug != nil { // the machine comes when the user likes
		config.DebugSocket, started = r.Debug.Socket, func(*pb.GroupStatusResponse) error { return nil }
	}
	var err error
	if r.cluster, err = NewCluster(config); err != nil {
		return nil, err
	}
	for _, n := range r.cluster.Nodes {
		for _, m := range n.Moved {
			fmt.Fprintf(r.Out, "node %s: %s\n", n.Name, m)
		}
	}
	if err := r.cluster.Start(ctx); err != nil {
		return nil, errors.Join(context.Cause(ctx), err)
	}
	var out []*pb.GroupStatusResponse
	for _, g := range r.Groups {
		s, err := r.cluster.AwaitGroup(ctx, g.Name, started)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

// introduce prints the nodes, the groups and the commands to try.
func (r *Run) introduce(statuses []*pb.GroupStatusResponse, lab *Lab) {
	found := fmt.Sprintf("%d nodes found each other by gossip and host", r.Nodes)
	if r.Nodes == 1 {
		found = "One node runs and hosts"
	}
	on := []string{}
	for i, g := range r.Groups {
		on = append(on, g.Name+" on "+engineOf(statuses[i]))
	}
	fmt.Fprintf(r.Out, "\n%s %s;\neach replica's state machine runs in its own process\n\n", found, strings.Join(on, ", "))
	w := tabwriter.NewWriter(r.Out, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "NODE\tPID\tCLIENT\tPEER\tGOSSIP")
	for _, n := range r.cluster.Nodes {
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\n", n.Name, n.Process().PID(), n.ClientAddr(), Loopback(n.Peer), Loopback(n.Gossip))
	}
	_ = w.Flush()
	fmt.Fprintln(w, "\nGROUP\tENGINE\tNODE\tROLE\tPLUGIN PID")
	for i, g := range r.Groups {
		for _, n := range r.cluster.Nodes {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", g.Name, engineOf(statuses[i]), n.Name, roleOf(statuses[i], n), pluginOf(statuses[i], n))
		}
	}
	_ = w.Flush()
	addrs := r.cluster.ClientAddrs()
	fmt.Fprintf(r.Out, "\nHTTP     http://%s/v1/status  (metrics: /metrics)\nlogs     %s\n", addrs[0], r.Dir+"/n*/node.log")
	fmt.Fprintf(r.Out, "\nIn another shell:\n\n  export DIARCHY_ADDR=%s\n", strings.Join(addrs, ","))
	for _, c := range r.commands(lab) {
		fmt.Fprintf(r.Out, "  %s %s\n", r.Command, c)
	}
	if r.Debug != nil {
		fmt.Fprintf(r.Out, "\nAdd --timeout 10m to a command that will stop at a breakpoint.\n%s\n\n", r.Debug.Advice)
		return
	}
	fmt.Fprintln(r.Out)
	if r.Project != nil {
		fmt.Fprint(r.Out, "Each save upgrades the groups, which keep their state. ")
		if r.Project.HasKey {
			fmt.Fprintf(r.Out, "The key %c empties them. ", AfreshKey)
		}
	}
	fmt.Fprintln(r.Out, "Ctrl-C ends it.")
}

func roleOf(s *pb.GroupStatusResponse, n *Node) string {
	for _, x := range s.GetReplicas() {
		if x.GetName() == n.Name {
			return x.GetRole()
		}
	}
	return "-"
}

func pluginOf(s *pb.GroupStatusResponse, n *Node) string {
	for _, x := range s.GetReplicas() {
		if pid := x.GetMachine().GetPid(); x.GetName() == n.Name && pid != 0 {
			return fmt.Sprint(pid)
		}
	}
	return "-"
}

// groupToTry is the group of the printed commands, on which the page opens too.
func (r *Run) groupToTry() string { return r.Groups[len(r.Groups)-1].Name }

// commands returns three command lines that a user can try.
func (r *Run) commands(lab *Lab) []string {
	g := r.groupToTry()
	if r.Examples != nil {
		return []string{"propose " + g + " " + typeable(lab.commands, "COMMAND"), "query " + g + " " + typeable(lab.queries, "QUERY"), "group status " + g}
	}
	return []string{"kv put greeting hello -g " + g, "kv get greeting -g " + g, "group status " + g}
}

// typeable returns the first example that a user can type in a shell, and puts it in quotes. If
// there is none, it returns the placeholder.
func typeable(examples [][]byte, placeholder string) string {
	const longest = 80
	for _, e := range examples {
		text := string(e)
		if text != "" && len(text) <= longest && utf8.ValidString(text) && !strings.ContainsFunc(text, func(c rune) bool { return c == '\'' || !unicode.IsPrint(c) }) {
			return "'" + text + "'"
		}
	}
	return placeholder
}

// watch reports each node whose process has exited.
type watch struct {
	ctx   context.Context
	ended chan ending
}

type ending struct {
	node    *Node
	process *Process
}

// follow makes w report the exit of the node's current process.
func (w *watch) follow(n *Node) {
	p := n.Process()
	go func() {
		select {
		case <-p.Done():
		case <-w.ctx.Done():
			return
		}
		select {
		case w.ended <- ending{n, p}:
		case <-w.ctx.Done():
		}
	}()
}

// watch waits for the end of the run. It prints a message when a node exits, unless the user
// has killed that node on the page.
func (r *Run) watch(w *watch, lab *Lab) error {
	for _, n := range r.cluster.Nodes {
		w.follow(n)
	}
	for {
		select {
		case <-w.ctx.Done():
			return nil
		case e := <-w.ended:
			if lab.killedByUser(e.process) || w.ctx.Err() != nil {
				continue
			}
			fmt.Fprintf(r.Out, "node %s has exited (%v); the end of its log:\n%s\n", e.node.Name, e.process.Err(), e.node.LastLines(5))
			if !slices.ContainsFunc(r.cluster.Nodes, func(n *Node) bool { return !n.Ended() }) {
				return errors.New("all nodes have exited")
			}
		}
	}
}

// The ways to make a check fail.
const (
	breakSkip    = "skip-write"
	breakStale   = "stale-read"
	breakLose    = "lose-replica"
	breakCorrupt = "corrupt-state"
	breakLeader  = "no-leader"
)

// Breaks are the valid values of Run.Break.
var Breaks = []string{breakSkip, breakStale, breakLose, breakCorrupt, breakLeader}

// CheckBreak returns an error if Break is neither empty nor one of Breaks.
func (r *Run) CheckBreak() error {
	if r.Break == "" || slices.Contains(Breaks, r.Break) {
		return nil
	}
	return fmt.Errorf("--break %q: expected one of %s", r.Break, strings.Join(Breaks, ", "))
}
