package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

const deployLong = `Build a state machine, sign it, send it to the nodes, and make a group run it.

PATH is a project in Go, Python or TypeScript, or a built file. It may also be a signed build from
'diarchy plugin sign' or 'diarchy plugin fetch', which is sent unchanged and needs no --key.

Before a build is signed, its example commands run on this computer, unless --skip-verify is given.
It is refused if they show that it is not deterministic, or that a rejected command changes its
state. If they cannot run here, the command says so and goes on.

A group that does not exist is created; if another group runs the program, that needs --create,
because the name may be misspelt. An existing group is upgraded as by 'diarchy group upgrade',
after a trial on its state, and one that is halted goes on with the new build. If anything fails,
the old build keeps serving. The exit code is 1 if the build fails its trial.
Without --timeout, an upgrade may take as long as it makes progress. Run the command again to
finish an interrupted one.

A version that has written the group's state before, or a lower one, needs --allow-downgrade,
also with --back, because a migration could run twice. So does the first new version after
a downgrade. SQLite needs no flag.

Each node runs a build only if its deploy.signers_file allows the key for the program's name.
--key is a private SSH key, or the public half of one in ssh-agent. 'diarchy dev' needs none.

--group 'shop-*' upgrades all groups with that prefix: one alone, and then four at a time. After
a failure no other begins, and a second run goes on. With --dry-run it tries them all.

--history lists the group's builds. --back returns to the one before, or to BUILD, through the
same trial. It needs BUILD if the newest build has never run. In a script, always give BUILD, because
a failed deploy has nothing to undo. 'diarchy group revert' also returns to the earlier state.
--sign-again gives BUILD the signature of another key, if the file of --signers allows its old one.`

type deployFlags struct {
	group, key               string
	history, back, signAgain bool
	mayCreate                bool
	build                    buildFlags
	upgrade                  client.UpgradeOptions
	spec                     func(name string) (*pb.GroupSpec, error)
	forNewGroups             []string // the names of the flags behind "spec"
}

func deployCommand() *cobra.Command {
	f := &deployFlags{}
	cmd := &cobra.Command{
		Use: "deploy {PATH | --history | --back [BUILD] | --sign-again BUILD} --group GROUP", Short: "Ship a state machine to a group, with one command", Long: deployLong,
		Example: "  diarchy deploy . --group orders --key ~/.ssh/id_ed25519\n" +
			"  diarchy deploy . --group 'shop-*' --key ~/.ssh/id_ed25519\n" +
			"  diarchy deploy orders.build --group orders\n" +
			"  diarchy deploy --history --group orders\n  diarchy deploy --back --group orders",
		Args: between(nil, []string{"PATH"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			arg := strings.Join(args, "")
			do, err := f.choose(cmd, arg)
			if err != nil {
				return err
			}
			return follow(cmd, func(ctx context.Context, t *target) (err error) {
				d := &deployment{deployFlags: f, cmd: cmd, t: t}
				if isPattern(f.group) {
					do = (*deployment).rollOut
				} else if err := d.look(ctx); err != nil {
					return err
				}
				if err = do(d, ctx, arg); err != nil && (ctx.Err() != nil || client.CodeOf(err) != "" && client.HappenedOf(err) == client.Maybe) {
					return &repeatable{err, cmp.Or(d.again, "the same command")}
				}
				return err
			})
		},
	}
	f.spec = groupSpecFlags(cmd)
	fs := cmd.Flags()
	fs.BoolVar(&f.mayCreate, "create", false, "create the group although another one runs this program")
	fs.VisitAll(func(flag *pflag.Flag) { f.forNewGroups = append(f.forNewGroups, flag.Name) })
	upgradeFlags(cmd, &f.upgrade)
	f.build.add(cmd)
	fs.StringVar(&f.group, "group", "", "the group to deploy to, or a pattern of groups such as 'shop-*'")
	fs.StringVar(&f.key, "key", "", keyUsage)
	fs.BoolVar(&f.history, "history", false, "list who has deployed which builds")
	fs.BoolVar(&f.back, "back", false, "return to the build that ran before, or to BUILD")
	fs.BoolVar(&f.signAgain, "sign-again", false, "sign BUILD, which the cluster has, with --key")
	oldSignersFlag(cmd)
	return targetFlags(cmd)
}

// choose checks the flags, and returns what they ask for.
func (f *deployFlags) choose(cmd *cobra.Command, arg string) (func(*deployment, context.Context, string) error, error) {
	if _, err := f.spec(f.group); err != nil {
		return nil, err
	}
	if err := f.checkGroup(cmd, arg); err != nil {
		return nil, err
	}
	switch {
	case f.signAgain && f.upgrade.DryRun:
		return nil, usagef("--sign-again has no --dry-run")
	case f.upgrade.AcceptFrom != 0 && !f.upgrade.Replay:
		return nil, usagef("--accept-from needs --replay")
	case f.history && !f.back && !f.signAgain && arg == "":
		return (*deployment).showHistory, nil
	case f.back && !f.history && !f.signAgain:
		return (*deployment).goBack, nil
	case f.signAgain && !f.history && !f.back && arg != "":
		return (*deployment).resign, nil
	case !f.history && !f.back && !f.signAgain && arg != "":
		return (*deployment).ship, nil
	}
	return nil, usagef("expected one of PATH, --history, --back [BUILD] and --sign-again BUILD")
}

func (f *deployFlags) checkGroup(cmd *cobra.Command, arg string) error {
	switch badName := service.ValidName(f.group); {
	case f.group == "":
		return usagef("'diarchy deploy' needs --group GROUP")
	case isPattern(f.group):
		return f.checkMany(cmd, arg)
	case badName != nil && strings.ContainsAny(f.group, "*?["):
		return usagef("--group %.80q: a pattern is the beginning of a name and then one star, such as 'shop-*'", f.group)
	case badName != nil:
		return usagef("--group: %v", badName)
	}
	return nil
}

// A deployment is one run of the command.
type deployment struct {
	*deployFlags
	cmd  *cobra.Command
	t    *target
	have client.Programs
	// again is the command that finishes this run after an interruption, unless that is the same one.
	again string
	// wasSigned: the build comes with its signature.
	wasSigned bool
}

func (d *deployment) say(format string, args ...any) {
	fmt.Fprintln(d.cmd.ErrOrStderr(), display.Cell(fmt.Sprintf(format, args...)))
}

func (d *deployment) look(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, d.t.timeout)
	defer cancel()
	d.have, err = d.t.Group(d.group).Programs(ctx)
	return err
}

// buildName is a deployed machine's name for people.
func buildName(machine string) string { return strings.TrimPrefix(machine, service.DeployedPrefix) }

func machineOfBuild(build string) string { return service.DeployedPrefix + buildName(build) }

// prepare returns the signed build for a path, and for a group with these programs. For a project in Go, "otherwise" may
// be the same build under the name of its directory, for nodes whose signers file was written for that.
func (d *deployment) prepare(ctx context.Context, path string, have client.Programs) (b signedBuild, otherwise func() (signedBuild, error), _ error) {
	if isSignedBuild(path) {
		for _, flag := range []string{"key", "name", "version", "system"} {
			if d.cmd.Flags().Changed(flag) {
				return b, nil, usagef("%s is a signed build, which is sent unchanged: leave out --%s", path, flag)
			}
		}
		d.wasSigned = true
		b, err := readSignedBuild(path)
		return b, nil, err
	}
	if err := checkBuildable(path); err != nil {
		return b, nil, err
	}
	sign, err := signerOf(d.cmd, d.key)
	if err != nil {
		return b, nil, err
	}
	built, err := d.build.make(ctx, path, have.Systems, d.say)
	if err != nil {
		return b, nil, err
	}
	afterDir := *built
	afterDir.Name = built.dirName
	switch runs := programs.NameOf(have.Machine); {
	case built.dirName == "" || runs == built.Name:
	case runs == built.dirName:
		d.say("the build keeps the name %s of its directory, because the group has it; from another directory, add --name %[1]s", runs)
		built = &afterDir
	default:
		otherwise = func() (signedBuild, error) { return afterDir.signedBy(sign) }
	}
	b, err = built.signedBy(sign)
	return b, otherwise, err
}

func (d *deployment) ship(ctx context.Context, path string) error {
	b, otherwise, err := d.prepare(ctx, path, d.have)
	if err != nil {
		return err
	}
	if d.have.Machine == "" && !d.mayCreate {
		if err := d.checkFirstGroup(ctx, b.Name); err != nil {
			return err
		}
	}
	rep, err := d.send(ctx, b.bundle()) // also if it runs: nodes may have lost it
	if denied := err; client.CodeOf(denied) == pb.CodeDenied && otherwise != nil {
		d.say("the name %s was denied: trying that of the project's directory", b.Name)
		if b, err = otherwise(); err == nil {
			rep, err = d.send(ctx, b.bundle())
		}
		if client.CodeOf(err) == pb.CodeDenied || b.Name == "" {
			err = denied
		}
	}
	if err != nil {
		return err
	}
	if d.have.Machine == "" {
		ctx, cancel := context.WithTimeout(ctx, d.t.timeout)
		defer cancel()
		return d.create(ctx, rep)
	}
	if given := slices.DeleteFunc(d.forNewGroups, func(name string) bool { return !d.cmd.Flags().Changed(name) }); len(given) > 0 {
		d.say("not used, because group %s exists: --%s", d.group, strings.Join(given, ", --"))
	}
	return d.change(ctx, b.Machine())
}

// checkFirstGroup refuses to create a second group for a program, which is what a misspelt --group would do.
func (d *deployment) checkFirstGroup(ctx context.Context, program string) error {
	ctx, cancel := context.WithTimeout(ctx, d.t.timeout)
	defer cancel()
	groups, err := d.t.Groups(ctx)
	if err != nil && client.CodeOf(err) != pb.CodeDenied { // a caller may have the right to deploy, and not to list
		return err
	}
	for _, g := range groups {
		other, machine := g.GetSpec().GetName(), g.GetSpec().GetMachine()
		if other != d.group && service.IsDeployed(machine) && programs.NameOf(machine) == program {
			return usagef("there is no group %s, and group %s runs the program %s: correct --group, or add --create for a further group; nothing was changed",
				d.group, other, program)
		}
	}
	return nil
}

func (d *deployment) send(ctx context.Context, b programs.Bundle) (client.ProgramReport, error) {
	d.say("sending %s (%s), signed by %s", buildName(b.Machine()), bytesText(b.Bytes()), b.Key())
	rep, err := d.t.putProgram(ctx, d.group, b.Reader())
	if client.CodeOf(err) == pb.CodeDenied && d.key == "" && !d.wasSigned {
		err = fmt.Errorf("%w; without --key, the key is that of 'diarchy dev'", err)
	}
	if err != nil {
		return rep, failedTrial(err)
	}
	d.say("it is on %s", strings.Join(rep.Nodes, ", "))
	if len(rep.Absent) > 0 {
		d.say("no answer from %s, which will fetch it", strings.Join(rep.Absent, ", "))
	}
	for _, node := range slices.Sorted(maps.Keys(rep.Refused)) {
		d.say("node %s cannot run it: %s", node, rep.Refused[node])
	}
	return rep, nil
}

func (d *deployment) create(ctx context.Context, rep client.ProgramReport) error {
	spec, err := d.spec(d.group)
	if err != nil {
		return err
	}
	spec.Machine = rep.Machine
	refuses := func(node string) bool { return rep.Refused[node] != "" }
	if slices.ContainsFunc(spec.Nodes, refuses) || len(spec.Nodes) == 0 && len(rep.Nodes) < int(spec.Replicas) {
		next := ""
		if len(rep.Refused)+len(rep.Absent) == 0 { // these are all nodes
			next = fmt.Sprintf(": start more nodes, or add --replicas %d", len(rep.Nodes))
		}
		return fmt.Errorf("group %s was not created: it is to have %d replicas, and only %s can run the program%s", d.group, spec.Replicas, strings.Join(rep.Nodes, ", "), next)
	}
	if d.upgrade.DryRun {
		if err := checkSpec(specpb.Spec(spec)); err != nil {
			return err
		}
		return done(d.cmd, d.outcome(rep.Machine, false), "%s starts on %s; group %s would be created, and nothing was changed", buildName(rep.Machine), strings.Join(rep.Nodes, ", "), d.group)
	}
	r, err := createGroup(ctx, d.cmd, d.t, spec, "")
	if err == nil {
		err = d.awaitServing(ctx, rep.Machine)
	}
	if err != nil {
		return err
	}
	return done(d.cmd, d.outcome(rep.Machine, true), "created group %s (%s on %s) with replicas on %v", r.Name, buildName(r.Machine), r.Engine, r.Nodes)
}

// checkSpec has those checks of a new group that need no node.
func checkSpec(s service.GroupSpec) error {
	driver, known := engines[s.Engine]
	if !known {
		return usagef("--engine %q: expected one of %s", s.Engine, strings.Join(engineNames(), ", "))
	}
	if err := cmp.Or(s.Validate(), s.CheckEngine(driver, 0, 0)); err != nil {
		return usagef("%s", err)
	}
	return nil
}

func (d *deployment) outcome(machine string, changed bool) map[string]any {
	return map[string]any{"group": d.group, "machine": machine, "changed": changed}
}

// leadingMachine describes the machine of a group's leader. Without a leader, it is one that is halted, or nil.
func leadingMachine(s *pb.GroupStatusResponse) (m *pb.MachineStatus) {
	for _, r := range s.GetReplicas() {
		if r.GetNode() == s.GetLeader() && r.GetReachable() {
			return r.GetMachine()
		} else if r.GetMachine().GetHalted() != nil {
			m = r.GetMachine()
		}
	}
	return m
}

func (d *deployment) awaitServing(ctx context.Context, machine string) error {
	why := "it has no leader"
	serves := poll(ctx, 100*time.Millisecond, func() bool {
		s, _ := d.t.Group(d.group).Status(ctx)
		m := leadingMachine(s)
		why = cmp.Or(m.GetError(), m.GetState(), why)
		return m.GetState() == "running" && m.GetRuns() == machine
	})
	if !serves {
		return fmt.Errorf("group %s has %s, but does not serve yet: %s; see 'diarchy group status %[1]s'", d.group, buildName(machine), why)
	}
	return nil
}

// change makes an existing group run a machine.
func (d *deployment) change(ctx context.Context, machine string) error {
	return d.t.whileUpgrading(ctx, d.cmd, d.group, func(ctx context.Context) error { return d.switchTo(ctx, machine) })
}

func (d *deployment) switchTo(ctx context.Context, machine string) error {
	g := d.t.Group(d.group)
	s, err := g.Status(ctx)
	if err != nil {
		return err
	}
	m, name := leadingMachine(s), buildName(machine)
	at, runs := m.GetHalted().GetNumber(), cmp.Or(m.GetRuns(), d.have.Machine)
	switch {
	case at != 0 && runs == machine:
		return fmt.Errorf("group %s is halted because command %d crashes this very build: mend it, or see 'diarchy group resolve --help'", d.group, at)
	case at != 0 && d.upgrade.Replay:
		return usagef("group %s is halted at command %d, where --replay cannot begin: deploy without it, or first skip the command with 'diarchy group resolve'", d.group, at)
	case at != 0 && !d.upgrade.DryRun:
		return d.resume(ctx, at, machine)
	case runs == machine && d.have.Machine == machine:
		if err := d.awaitServing(ctx, machine); err != nil {
			return err
		}
		return done(d.cmd, d.outcome(machine, false), "group %s runs %s already: nothing to do", d.group, name)
	case at != 0:
		d.say("group %s is halted at command %d, which a dry run does not try", d.group, at)
	}
	if isStoppedByDispute(s.GetHealth()) {
		d.say("warning: group %s has stopped because its voters differ, and a new build does not make them equal: see 'diarchy group rebuild --help'", d.group)
	}
	d.say("trying %s on the state of group %s", name, d.group)
	value := d.outcome(machine, !d.upgrade.DryRun)
	value["plugin"] = name
	return upgradeGroup(ctx, d.cmd, d.t, d.group, machine, d.upgrade, value)
}

func isStoppedByDispute(h *pb.GroupHealth) bool {
	return !h.GetServes() && slices.ContainsFunc(h.GetProblems(), func(p *pb.Problem) bool { return p.GetName() == "disputed" || p.GetName() == "states-differ" })
}

// resume makes a machine execute the command at which the group is halted.
func (d *deployment) resume(ctx context.Context, at uint64, machine string) error {
	d.say("group %s is halted at command %d: trying %s on its state and that command", d.group, at, buildName(machine))
	if err := d.t.Group(d.group).UpgradeAtWith(ctx, at, machine, d.upgrade); err != nil {
		return failedTrial(err)
	}
	if err := d.awaitServing(ctx, machine); err != nil {
		return err
	}
	return done(d.cmd, d.outcome(machine, true), "group %s runs %s, from command %d on", d.group, buildName(machine), at)
}

func oldSignersFlag(cmd *cobra.Command) {
	cmd.Flags().String("signers", "", "file with the SSH keys whose builds may be signed again with --key")
}

// resignerOf returns a function that signs only what a key of --signers has signed. Neither a node nor a backup is
// trusted to say what deserves the user's signature.
func resignerOf(cmd *cobra.Command, key string) (func(programs.Head) (programs.Head, error), error) {
	file, _ := cmd.Flags().GetString("signers")
	if file == "" {
		return nil, usagef("signing again vouches for code that you have not built: name the old keys that you trust with --signers FILE")
	}
	signers, err := programs.ReadSigners(file)
	if err != nil {
		return nil, fmt.Errorf("--signers: %w", err)
	}
	sign, err := signerOf(cmd, key)
	return func(old programs.Head) (programs.Head, error) {
		if err := signers.Check(old); err != nil {
			return old, fmt.Errorf("%s was not signed again: in %s, %w", buildName(old.Machine()), file, err)
		}
		return sign(old.Build)
	}, err
}

func (d *deployment) resign(ctx context.Context, build string) error {
	sign, err := resignerOf(d.cmd, d.key)
	if err != nil {
		return err
	}
	b, err := d.t.fetchProgram(ctx, d.group, machineOfBuild(build))
	if err != nil {
		return err
	}
	if b.Head, err = sign(b.Head); err != nil {
		return err
	}
	rep, err := d.send(ctx, b)
	if err != nil {
		return err
	}
	return done(d.cmd, rep, "%s is signed by %s now", buildName(rep.Machine), rep.Key)
}

func (d *deployment) showHistory(context.Context, string) error {
	if d.have.Machine == "" && len(d.have.Programs) == 0 {
		return errNoGroup(d.group)
	}
	rows := [][]string{}
	for _, p := range slices.Backward(d.have.Programs) {
		state, sent := "never ran", "-"
		if p.Machine == d.have.Machine {
			state = "runs"
		} else if p.Until != 0 {
			state = "has run"
		}
		if p.Sent != 0 {
			sent = time.Unix(p.Sent, 0).UTC().Format(time.RFC3339)
		}
		rows = append(rows, []string{buildName(p.Machine), state, sent, orDash(p.By), bytesText(p.Bytes), orDash(p.Key)})
	}
	return table(d.cmd, d.have, []string{"BUILD", "STATE", "SENT", "BY", "SIZE", "KEY"}, rows)
}

func (t *target) putProgram(ctx context.Context, group string, bundle io.Reader) (rep client.ProgramReport, err error) {
	r := &counted{r: bundle}
	err = t.whileTransferring(ctx, leaderOfGroup(service.SystemGroup), r, func(ctx context.Context) (err error) {
		rep, err = t.Group(group).PutProgram(ctx, r)
		return err
	})
	return rep, err
}

func (t *target) getProgram(ctx context.Context, group, machine string, w io.Writer) error {
	out := &counted{w: w}
	return t.whileTransferring(ctx, anyAnswer(group), out, func(ctx context.Context) error { return t.Group(group).GetProgram(ctx, machine, out) })
}
