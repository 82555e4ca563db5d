package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/spf13/cobra"
)

func pluginCommand(stdio) *cobra.Command {
	list := &cobra.Command{
		Use: "list", Short: "List the plugins that the node may run",
		Example: "  diarchy plugin list", Args: exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			t.nameNode(cmd)
			all, err := t.Plugins(ctx)
			if err != nil {
				return err
			}
			return printPlugins(cmd, all)
		}),
	}
	info := &cobra.Command{
		Use: "info NAME", Short: "Show one plugin and its processes",
		Example: "  diarchy plugin info orders", Args: exactly("NAME"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			t.nameNode(cmd)
			p, err := t.Plugin(ctx, args[0])
			if err != nil {
				return err
			}
			return printPlugin(cmd, p)
		}),
	}
	return parent(&cobra.Command{Use: "plugin", Short: "Create, verify, sign, replay and list plugins (state machines in their own processes)", Example: "  diarchy plugin new orders\n  diarchy plugin verify ./orders\n  diarchy plugin list"},
		pluginNewCommand(), pluginRenewCommand(), pluginBuildCommand(), pluginSignCommand(), pluginFetchCommand(),
		pluginVerifyCommand(), pluginReplayCommand(), targetFlags(list), targetFlags(info))
}

type pluginRow struct {
	Name      string       `json:"name"`
	Version   string       `json:"version"`
	Path      string       `json:"path"`
	SHA256    string       `json:"sha256"`
	Protocols []uint32     `json:"protocols"`
	Problem   string       `json:"problem,omitempty"`
	Processes []processRow `json:"processes"`
}

type processRow struct {
	Group       string    `json:"group"`
	PID         int64     `json:"pid"`
	State       string    `json:"state"`
	Since       time.Time `json:"since"`
	Restarts    int64     `json:"restarts"`
	Interpreter string    `json:"interpreter,omitempty"`
}

func pluginRowOf(p *pb.Plugin) pluginRow {
	r := pluginRow{
		Name: p.GetName(), Version: p.GetVersion(), Path: p.GetPath(), SHA256: p.GetSha256(),
		Protocols: p.GetProtocols(), Problem: p.GetProblem(), Processes: []processRow{},
	}
	for _, x := range p.GetProcesses() {
		r.Processes = append(r.Processes, processRow{x.GetGroup(), x.GetPid(), x.GetState(), time.Unix(0, x.GetSince()), x.GetRestarts(), x.GetInterpreter()})
	}
	return r
}

func printPlugins(cmd *cobra.Command, plugins []*pb.Plugin) error {
	value, rows := make([]pluginRow, 0, len(plugins)), [][]string{}
	for _, p := range plugins {
		r := pluginRowOf(p)
		value = append(value, r)
		rows = append(rows, []string{r.Name, orDash(r.Version), r.Path, orDash(shortSum(r.SHA256)), fmt.Sprint(len(r.Processes)), orDash(r.Problem)})
	}
	return table(cmd, value, []string{"NAME", "VERSION", "PATH", "SHA256", "PROCESSES", "PROBLEM"}, rows)
}

func printPlugin(cmd *cobra.Command, p *pb.Plugin) error {
	r := pluginRowOf(p)
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), r)
		return nil
	}
	fields := [][]string{
		{"Name", r.Name}, {"Version", orDash(r.Version)}, {"Path", r.Path}, {"SHA256", orDash(r.SHA256)},
		{"Protocols", strings.Trim(fmt.Sprint(r.Protocols), "[]")}, {"Problem", orDash(r.Problem)},
	}
	if err := writeTable(cmd.OutOrStdout(), []string{"FIELD", "VALUE"}, fields); err != nil {
		return err
	}
	rows := [][]string{}
	for _, x := range r.Processes {
		rows = append(rows, []string{x.Group, fmt.Sprint(x.PID), x.State, age(time.Since(x.Since)), fmt.Sprint(x.Restarts), orDash(x.Interpreter)})
	}
	fmt.Fprintln(cmd.OutOrStdout())
	return writeTable(cmd.OutOrStdout(), []string{"GROUP", "PID", "STATE", "SINCE", "RESTARTS", "INTERPRETER"}, rows)
}
