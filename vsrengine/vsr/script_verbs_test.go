package vsr_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/datadriven"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// verb runs one line of a script and prints to c.out. An error fails the script.
type verb func(c *cluster, d *datadriven.TestData) error

// verbs lists all verbs except "cluster", which creates the group. Each has its
// function, the lines that it prints by default and its named arguments. A script can
// choose other lines with show=net|get|disk|apply|state|drop|all|events|nothing, or
// with "quiet".
var verbs = map[string]struct {
	run  verb
	show class
	args string
}{
	"given": {verbGiven, showAll, "view log_view commit log dead head headers snapshots first"},
	"start": {verbRestart, showAll, ""}, "restart": {verbRestart, showAll, ""}, "join": {verbJoin, showAll, ""},
	"crash": {verbCrash, showAll, "torn"}, "wipe": {verbWipe, showAll, ""},
	"image": {verbImage, showAll, ""}, "rollback": {verbRollback, showAll, ""}, "unsynced": {verbUnsynced, showAll, ""},

	"tick": {verbTick, showAll, ""}, "run": {verbRun, showEvents, "ticks"},
	"until":     {verbUntil, showEvents, "ticks on primary applied phase view snapshot members read"},
	"stabilize": {verbStabilize, showAll &^ showNet, "max"},

	"propose": {verbPropose, showAll, "kind"}, "read": {verbRead, showAll, ""}, "transfer": {onOneReplica(verbTransfer), showAll, "to"},
	"change": {onOneReplica(verbChange), showAll, "add promote demote remove"}, "doubt": {onOneReplica(verbDoubt), showAll, "of"},
	"hold": {onOneReplica(verbHold), showAll, ""}, "release": {onOneReplica(verbHold), showAll, ""},

	"net": {verbNet, showAll, ""}, "deliver": {verbDeliver, showAll, filterArgs}, "drop": {verbDrop, showAll, filterArgs},
	"keep": {verbKeep, showAll, filterArgs + " name"}, "send": {verbSend, showAll, ""}, "dup": {verbDup, showAll, filterArgs},
	"partition": {verbPartition, showAll, ""}, "cut": {verbCut, showAll, ""}, "block": {verbBlock, showAll, filterArgs},
	"heal": {verbHeal, showAll, ""}, "forge": {verbForge, showAll, "at from to kind view to_view op entries"},

	"fsync": {verbFsync, showAll, "n"}, "rot": {verbRot, showAll, "op which snapshot"},
	"slow": {verbSlow, showAll, ""}, "fast": {verbSlow, showAll, ""},
	"full": {onOneReplica(verbFull), showAll, ""}, "room": {onOneReplica(verbFull), showAll, ""}, "recover": {verbRecover, showAll, "members"},
	"readerror": {verbReadError, showAll, "op"}, "snapshot": {verbSnapshot, showAll, "op"},

	"disk": {verbDisk, showAll, ""}, "state": {verbState, showAll, ""}, "log": {verbLog, showAll, ""},
	"applied": {verbApplied, showAll, ""}, "expect": {verbExpect, showAll, "on"}, "notes": {verbNotes, showAll, ""},
}

// checkArguments rejects a named argument that the verb does not have. Otherwise a
// misspelt filter would match everything.
func checkArguments(d *datadriven.TestData, args string) error {
	for _, a := range d.CmdArgs {
		if len(a.Vals) > 0 && a.Key != "show" && !slices.Contains(strings.Fields(args), a.Key) {
			return fmt.Errorf("it does not take %s=", a.Key)
		}
	}
	return nil
}

// value returns an argument's value, or "" if it is missing.
func value(d *datadriven.TestData, key string) string {
	for _, a := range d.CmdArgs {
		if a.Key == key && len(a.Vals) > 0 {
			return a.Vals[0]
		}
	}
	return ""
}

// joined returns an argument with several values: on=A,B or on=(A,B).
func joined(d *datadriven.TestData, key string) string {
	for _, a := range d.CmdArgs {
		if a.Key == key {
			return strings.Join(a.Vals, ",")
		}
	}
	return ""
}

func number(d *datadriven.TestData, key string, otherwise int) (int, error) {
	v := value(d, key)
	if v == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		return 0, fmt.Errorf("%s=%s is not a number", key, v)
	}
	return n, nil
}

// words returns the arguments without a value, except "quiet", which every verb accepts.
func words(d *datadriven.TestData) []string {
	var out []string
	for _, a := range d.CmdArgs {
		if len(a.Vals) == 0 && a.Key != "quiet" {
			out = append(out, a.Key)
		}
	}
	return out
}

// subjects returns the replicas that the first word names: A, all, or A,C.
func (c *cluster) subjects(d *datadriven.TestData) ([]*replica, error) {
	ws := words(d)
	if len(ws) == 0 {
		return nil, fmt.Errorf("%s: which replica?", d.Cmd)
	}
	return c.named(ws[0])
}

func (c *cluster) named(list string) ([]*replica, error) {
	if list == "all" || list == "" {
		return c.replicas, nil
	}
	var out []*replica
	for _, name := range strings.Split(list, ",") {
		n, err := c.find(name)
		if err != nil {
			return nil, err
		}
		out = append(out, n)
	}
	return out, nil
}

// subject returns the one replica that the first word names. It must be running.
func (c *cluster) subject(d *datadriven.TestData) (*replica, error) {
	ns, err := c.subjects(d)
	if err != nil {
		return nil, err
	}
	if len(ns) != 1 || ns[0].core == nil {
		return nil, fmt.Errorf("%s needs one running replica", d.Cmd)
	}
	return ns[0], nil
}

// onOneReplica returns a verb that calls the function "do" for one running replica. Then
// the verb sends the messages and does the writes that the replica's core asks for.
func onOneReplica(do func(c *cluster, n *replica, d *datadriven.TestData) error) verb {
	return func(c *cluster, d *datadriven.TestData) error {
		n, err := c.subject(d)
		if err != nil {
			return err
		}
		if err := do(c, n, d); err != nil {
			return err
		}
		c.settle(n)
		return nil
	}
}

// linesToShow returns the output lines that the script asks for.
func linesToShow(d *datadriven.TestData, otherwise class) (class, error) {
	for _, a := range d.CmdArgs {
		switch {
		case a.Key == "quiet" && len(a.Vals) == 0:
			return 0, nil
		case a.Key == "show":
			sum := class(0)
			for _, v := range a.Vals {
				cl, ok := classNames[v]
				if !ok {
					return 0, fmt.Errorf("show=%s is not known", v)
				}
				sum |= cl
			}
			return sum, nil
		}
	}
	return otherwise, nil
}

func verbTick(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	if err != nil {
		return err
	}
	count := 1
	if ws := words(d); len(ws) > 1 {
		if count, err = strconv.Atoi(ws[1]); err != nil {
			return err
		}
	}
	for range count {
		for _, n := range ns {
			if n.core != nil {
				n.core.Tick()
				c.settle(n)
			}
		}
	}
	return nil
}

// tickAll runs one tick on every replica, and everything that follows from it.
func (c *cluster) tickAll() error {
	for _, n := range c.replicas {
		if n.core != nil {
			n.core.Tick()
			c.settle(n)
		}
	}
	return c.stabilize(500)
}

func verbRun(c *cluster, d *datadriven.TestData) error {
	ticks, err := number(d, "ticks", 1)
	if err != nil {
		return err
	}
	for range ticks {
		if err := c.tickAll(); err != nil {
			return err
		}
	}
	return nil
}

// verbUntil runs until the given conditions hold: primary=B, applied=x, phase=normal,
// view=2, snapshot=5, members=ABCD or read=token. With on=A,B it checks only these
// replicas, otherwise all.
func verbUntil(c *cluster, d *datadriven.TestData) error {
	ticks, err := number(d, "ticks", 500)
	if err != nil {
		return err
	}
	for range ticks {
		ok, err := c.holds(d)
		if err != nil {
			return err
		}
		if ok {
			return nil
		}
		if err := c.tickAll(); err != nil {
			return err
		}
	}
	return fmt.Errorf("the condition does not hold after %d ticks", ticks)
}

func (c *cluster) holds(d *datadriven.TestData) (bool, error) {
	on := joined(d, "on")
	for _, a := range d.CmdArgs {
		if len(a.Vals) == 0 || a.Key == "on" || a.Key == "ticks" || a.Key == "show" {
			continue
		}
		where := on
		if a.Key == "primary" {
			where = a.Vals[0]
		}
		ns, err := c.named(where)
		if err != nil {
			return false, err
		}
		if a.Key == "read" {
			if !c.answered[a.Vals[0]] {
				return false, nil
			}
			continue
		}
		for _, n := range ns {
			ok, err := c.conditionHolds(n, a.Key, a.Vals[0])
			if err != nil || !ok {
				return false, err
			}
		}
	}
	return true, nil
}

func (c *cluster) conditionHolds(n *replica, what, want string) (bool, error) {
	if n.core == nil {
		return what != "primary" && what != "phase", nil // a stopped replica meets every condition but these two
	}
	st := n.core.Status()
	switch what {
	case "primary":
		return st.Serving, nil
	case "applied":
		return slices.ContainsFunc(n.machine, func(h vsr.Header) bool { return c.names.body(h.Checksum) == want }), nil
	case "phase":
		return st.Phase.String() == want, nil
	case "view":
		return st.View.String() == want, nil
	case "snapshot":
		return fmt.Sprint(st.Snapshot) == want, nil
	case "members":
		return membersText(&st.Members) == want, nil
	}
	return false, fmt.Errorf("until does not know %q", what)
}

func verbStabilize(c *cluster, d *datadriven.TestData) error {
	most, err := number(d, "max", 500)
	if err != nil {
		return err
	}
	return c.stabilize(most)
}

// verbPropose proposes a batch for each word after the replica's name: propose A x y.
func verbPropose(c *cluster, d *datadriven.TestData) error {
	n, err := c.subject(d)
	if err != nil {
		return err
	}
	for _, body := range words(d)[1:] {
		c.proposed++
		b := vsr.Batch{Kind: vsr.KindUser, Count: 1, Time: c.proposed, Body: []byte(body)}
		if value(d, "kind") == "noop" {
			b = vsr.Batch{Kind: vsr.KindNoop, Time: c.proposed}
		}
		if _, err := n.core.Propose(b); err != nil {
			c.printf(showApply, "%s refuses %s: %s", n, body, errText(err))
		}
		c.settle(n)
	}
	return nil
}

// verbRead asks a primary for reads. With the argument "local" it asks a backup, and with "voters" a backup
// that may ask the other voters.
func verbRead(c *cluster, d *datadriven.TestData) error {
	n, err := c.subject(d)
	if err != nil {
		return err
	}
	ask := n.core.ReadIndex
	if d.HasArg("local") || d.HasArg("voters") {
		ask = func(token uint64) error { return n.core.ReadIndexAtBackup(token, d.HasArg("voters")) }
	}
	for _, name := range words(d)[1:] {
		if name == "local" || name == "voters" {
			continue
		}
		c.tokens = append(c.tokens, name)
		token := uint64(len(c.tokens))
		c.props.asked(token)
		if err := ask(token); err != nil {
			c.printf(showApply, "%s refuses read %s: %s", n, name, errText(err))
			c.answered[name] = true
		}
		c.settle(n)
	}
	return nil
}

func verbHold(_ *cluster, n *replica, d *datadriven.TestData) error {
	n.core.Hold(d.Cmd == "hold")
	return nil
}

// verbFsync completes all pending writes, or with n=1 the next one.
func verbFsync(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	if err != nil {
		return err
	}
	count, err := number(d, "n", -1)
	if err != nil {
		return err
	}
	for _, n := range ns {
		if c.fsync(n, count) {
			c.settle(n)
		}
	}
	return nil
}

// verbSlow makes a disk hang: until the verb "fast", only the verb "fsync" completes
// its writes.
func verbSlow(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	for _, n := range ns {
		n.slow = d.Cmd == "slow"
	}
	return err
}

func verbDisk(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	if err != nil {
		return err
	}
	for _, n := range ns {
		if len(ns) > 1 {
			fmt.Fprintf(&c.out, "%s:\n", n)
		}
		c.out.WriteString(n.disk.text(c.names))
	}
	return nil
}

// verbCrash stops replicas. torn=2 keeps the first two pending writes.
func verbCrash(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	if err != nil {
		return err
	}
	torn, err := number(d, "torn", 0)
	if err != nil {
		return err
	}
	for _, n := range ns {
		c.crash(n, torn)
	}
	return nil
}

func verbRestart(c *cluster, d *datadriven.TestData) error {
	ns, err := c.subjects(d)
	if err != nil {
		return err
	}
	for _, n := range ns {
		if n.core != nil && d.Cmd == "restart" {
			c.crash(n, 0)
		}
		if n.core == nil {
			c.start(n)
			c.exchangeWitnesses(n)
		}
	}
	return nil
}

// exchangeWitnesses imitates a new connection: every reachable peer tells replica n
// which of n's promises the peer remembers (D18).
func (c *cluster) exchangeWitnesses(n *replica) {
	for _, other := range c.replicas {
		if other == n || other.core == nil || n.core == nil || c.net.cuts[[2]string{other.String(), n.String()}] {
			continue
		}
		n.core.Confirm(other.core.Witnessed(n.id))
		c.settle(n)
	}
}

func verbExpect(c *cluster, d *datadriven.TestData) error {
	ws := words(d)
	if len(ws) == 0 || ws[0] != "applied" {
		return fmt.Errorf("usage: expect applied on=A,B x y z")
	}
	ns, err := c.named(joined(d, "on"))
	if err != nil {
		return err
	}
	for _, n := range ns {
		if got := string(c.payload(n.machine)); got != strings.Join(ws[1:], " ") {
			return fmt.Errorf("%s has applied [%s]", n, got)
		}
	}
	return nil
}

func verbNotes(c *cluster, _ *datadriven.TestData) error {
	var out []string
	for note := range c.shown {
		out = append(out, note.String())
	}
	slices.Sort(out)
	clear(c.shown)
	for _, s := range out {
		fmt.Fprintln(&c.out, s)
	}
	return nil
}
