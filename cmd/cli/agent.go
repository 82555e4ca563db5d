package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/spf13/cobra"
)

const agentLong = `Run one node of a cluster until it is told to stop.

The configuration comes from files, DIARCHY_… variables and flags; later ones override
earlier ones. Files are HCL, or JSON of the same shape. A directory means all *.hcl and
*.json files in it. 'diarchy validate' checks a configuration without starting a node.

SIGTERM and Ctrl-C stop the node gracefully: it transfers its leaderships, finishes the
accepted requests and leaves the gossip pool. Clients that are not done 2 seconds after the
replicas have stopped are disconnected. A second signal stops the node at once.

SIGHUP reloads the configuration: the log level, the tokens, gossip.encrypt_file, the backup
block and added plugins take effect; other changes need a restart. Changed certificates,
gossip keys and token files are reloaded without a signal.`

// agentFlags are the agent's flags other than the configuration settings.
type agentFlags struct {
	files      []string
	dev        bool
	parentPipe bool
	// parentFaults lets the parent process inject network and disk faults.
	parentFaults bool
	// parentTrace is the address at which the parent process records the engines' traces.
	parentTrace string
	// parentAttach is the socket of the plugin that 'dev' debugs.
	parentAttach string
	forceNew     bool
}

func agentCommand(io stdio) *cobra.Command {
	f := &agentFlags{}
	cmd := &cobra.Command{
		Use: "agent", Short: "Run one node of a cluster", Long: agentLong,
		Example: "  diarchy agent -c node.hcl\n  diarchy agent -config-file=/etc/diarchy --log-level debug\n  diarchy agent --dev",
		Args:    exactly(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return runAgent(cmd, io, f) },
	}
	cmd.Flags().StringArrayVarP(&f.files, "config-file", "c", nil, "configuration file or directory; may be repeated")
	cmd.Flags().BoolVar(&f.dev, "dev", false, "run a single node without a configuration; its data is temporary without --data-dir or DIARCHY_DATA_DIR")
	cmd.Flags().BoolVar(&f.forceNew, "force-new", false, "forget an unfinished attempt to form a new cluster")
	cmd.Flags().BoolVar(&f.parentPipe, "parent-pipe", false, "stop when standard input closes")
	cmd.Flags().BoolVar(&f.parentFaults, "parent-faults", false, "read faults to inject from standard input, for tests and comparisons")
	cmd.Flags().StringVar(&f.parentAttach, "parent-attach", "", "attach to a plugin at this socket, for 'diarchy dev'")
	cmd.Flags().StringVar(&f.parentTrace, "parent-trace", "", "send the engines' traces to this address, for 'diarchy dev' and comparisons")
	_ = cmd.Flags().MarkHidden("parent-trace")
	_ = cmd.Flags().MarkHidden("parent-attach")
	_ = cmd.Flags().MarkHidden("parent-pipe")
	_ = cmd.Flags().MarkHidden("parent-faults")
	settingFlags(cmd)
	cmd.SetErr(impatientWriter{io.err})
	return cmd
}

// settingFlags adds a flag for each configuration setting.
func settingFlags(cmd *cobra.Command) {
	for _, s := range configtext.Flags() {
		switch {
		case s.Bool:
			cmd.Flags().Bool(s.Name, false, s.Help)
		case s.List:
			cmd.Flags().StringArray(s.Name, nil, s.Help+"; may be repeated")
		default:
			cmd.Flags().String(s.Name, "", s.Help)
		}
		if s.Name != "data-dir" {
			allowEmpty(cmd, s.Name) // it overrides a file's setting, and the configuration's checks judge it
		}
	}
}

func validateCommand(stdio) *cobra.Command {
	var files []string
	cmd := &cobra.Command{
		Use: "validate [FILE…]", Short: "Check a node's configuration without starting it",
		Long:    "Check the configuration that 'diarchy agent' would use: files, DIARCHY_… variables and\nflags. Each problem is printed with its file, its line and what was expected.",
		Example: "  diarchy validate node.hcl\n  diarchy validate -config-file=/etc/diarchy",
		RunE: func(cmd *cobra.Command, args []string) error {
			files = append(files, args...)
			if len(files) == 0 {
				return usagef("'diarchy validate' needs a file or directory")
			}
			_, problems := readConfig(cmd, files)
			return reportProblems(cmd, problems)
		},
	}
	cmd.Flags().StringArrayVarP(&files, "config-file", "c", nil, "configuration file or directory; may be repeated")
	settingFlags(cmd)
	return cmd
}

func reportProblems(cmd *cobra.Command, problems config.Problems) error {
	err := problems.Err()
	if jsonOutput(cmd) {
		type row struct {
			At      string `json:"at"`
			Warning bool   `json:"warning"`
			Message string `json:"message"`
		}
		rows := []row{}
		for _, p := range problems {
			rows = append(rows, row{p.At.String(), p.Warning, p.Message})
		}
		printJSON(cmd.OutOrStdout(), map[string]any{"valid": err == nil, "problems": rows})
		if err != nil {
			return &silent{err}
		}
		return nil
	}
	for _, w := range problems.Warnings() {
		if err == nil {
			fmt.Fprintln(cmd.ErrOrStderr(), w)
		}
	}
	if err != nil {
		return fmt.Errorf("the configuration is invalid:\n%w", err)
	}
	fmt.Fprintln(cmd.OutOrStdout(), "the configuration is valid")
	return nil
}

// readConfig loads and checks the configuration from files, environment and flags.
func readConfig(cmd *cobra.Command, files []string) (*config.Config, config.Problems) {
	src := configtext.Sources{Paths: files, Environ: os.Environ(), Known: clientVariables, Flags: map[string]string{}}
	for _, s := range configtext.Flags() {
		switch f := cmd.Flags().Lookup(s.Name); {
		case f.Changed && s.List:
			values, _ := cmd.Flags().GetStringArray(s.Name) // settingFlags has added it as one
			src.Flags[s.Name] = strings.Join(values, ",")
		case f.Changed:
			src.Flags[s.Name] = f.Value.String()
		}
	}
	c, problems := configtext.Load(src)
	if problems.Err() != nil {
		return c, problems
	}
	return c, append(problems, c.Check(thisProgram().Known())...)
}

func runAgent(cmd *cobra.Command, io stdio, f *agentFlags) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	surviveBrokenPipes()
	if f.parentAttach != "" && !f.parentPipe {
		return usagef("--parent-attach is only for the node of 'diarchy dev': use 'diarchy dev --attach'")
	}
	faults, err := attachParent(f)
	if err != nil {
		return err
	}
	if f.dev {
		home, err := devNodeHome(cmd)
		if err != nil {
			return err
		}
		defer home.Close()
	} else if len(f.files) == 0 && os.Getenv("DIARCHY_DATA_DIR") == "" && !cmd.Flags().Changed("data-dir") {
		return usagef("'diarchy agent' needs a configuration: -c FILE, or --dev for a node that needs none")
	}
	c, problems := readConfig(cmd, f.files)
	if f.dev {
		problems = addDevGroup(c, problems)
	}
	if err := problems.Err(); err != nil {
		return fmt.Errorf("the configuration is invalid:\n%w", err)
	}
	program, err := tracedProgram(f, c.Name)
	if err != nil {
		return err
	}
	memlimit.OwnProcess()
	a, err := agent.Start(cmd.Context(), agent.Options{
		Config: c, Warnings: problems, Program: program, Log: io.err, ForceNew: f.forceNew, Faults: faults,
		DebugSocket: f.parentAttach, LogsExceptions: f.dev,
	})
	if err != nil {
		return err
	}
	banner(impatientWriter{io.out}, c, a.ID())
	failure := serveAgent(a, signals, func() { reloadAgent(cmd, f.files, a) })
	return c.Secrets.HideIn(errors.Join(failure, closeAgent(a, signals)))
}

// serveAgent waits until a signal, a client's leave request or a failure asks to stop the node.
func serveAgent(a *agent.Agent, signals <-chan os.Signal, reload func()) error {
	for {
		select {
		case s := <-signals:
			if s != syscall.SIGHUP {
				a.Logger().Info("stopping gracefully", "signal", s.String())
				return nil
			}
			reload()
		case <-a.Done():
			return a.Err()
		}
	}
}

func reloadAgent(cmd *cobra.Command, files []string, a *agent.Agent) {
	c, problems := readConfig(cmd, files)
	if err := problems.Err(); err != nil {
		a.Logger().Error("the changed configuration is invalid; keeping the previous one", "err", err)
		return
	}
	for _, w := range problems {
		a.Logger().Warn(w.String())
	}
	a.Reload(c)
}

// closeAgent stops the node gracefully. After a second signal, it returns at once, and the process
// ends without waiting for the node.
func closeAgent(a *agent.Agent, signals <-chan os.Signal) error {
	closed := make(chan error, 1)
	go func() { closed <- a.Close() }()
	for {
		select {
		case err := <-closed:
			return err
		case s := <-signals:
			if s != syscall.SIGHUP {
				return errors.New("stopped at once by a second signal; no acknowledged write is lost")
			}
		}
	}
}

// banner prints the node's name and addresses. It uses a single write, so that no log line
// can come between its lines.
func banner(out io.Writer, c *config.Config, id engine.NodeID) {
	w := &strings.Builder{}
	defer func() { _, _ = io.WriteString(out, w.String()) }()
	scheme, safety := "http", "no TLS, no token"
	switch {
	case c.TLS.Enabled() && c.Client.TokenFile != "":
		scheme, safety = "https", "TLS and tokens"
	case c.TLS.Enabled():
		scheme, safety = "https", "TLS, no token"
	case c.Client.TokenFile != "":
		safety = "tokens, no TLS"
	}
	groups := []string{}
	for _, g := range c.Groups {
		groups = append(groups, fmt.Sprintf("%s (%s on %s)", g.Name, g.Machine, g.Engine))
	}
	data, err := filepath.Abs(c.DataDir)
	if err != nil {
		data = c.DataDir
	}
	fmt.Fprintf(w, "diarchy %s\n\n", release.This())
	for _, l := range [][2]string{
		{"node", c.Name + " (" + string(id) + ")"}, {"data", data},
		{"client", scheme + "://" + c.Client.Advertise + " (" + safety + ")"},
		{"peer", c.Peer.Advertise}, {"gossip", c.Gossip.Advertise},
		{"groups", orDash(strings.Join(groups, ", "))},
	} {
		fmt.Fprintf(w, "  %-8s%s\n", l[0], l[1])
	}
	fmt.Fprintln(w)
}

// outputPatience is how long an agent waits for output that is not part of its log: the banner, and its last error.
const outputPatience = 2 * time.Second

// impatiently runs a function that writes output. If the reader hangs, it returns and leaves the function running.
func impatiently(write func()) {
	done := make(chan struct{})
	go func() { write(); close(done) }()
	select {
	case <-done:
	case <-time.After(outputPatience):
	}
}

// impatientWriter writes [impatiently], and never fails. It is for a few writes only, as each may leave a goroutine.
type impatientWriter struct{ to io.Writer }

func (w impatientWriter) Write(p []byte) (int, error) {
	text := bytes.Clone(p)
	impatiently(func() { _, _ = w.to.Write(text) })
	return len(p), nil
}

// brokenPipes is never read.
var brokenPipes = make(chan os.Signal, 1)

// surviveBrokenPipes makes a write to standard output or error fail if the reader is gone. Otherwise SIGPIPE would end
// the process. It does not ignore the signal, because plugins and other children would inherit that.
func surviveBrokenPipes() { signal.Notify(brokenPipes, syscall.SIGPIPE) }
