package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

// clusterClient lets package backup access the cluster through a client. Only the
// command line needs it: in an agent, package backup calls the node directly.
type clusterClient struct{ *target }

var _ backup.PlayingCluster = clusterClient{}

// short returns a context with the timeout for calls that transfer no backup.
func (c clusterClient) short(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.timeout)
}

// leaderWaitMin is the time that a group which a restore has just created gets for its first election, whatever the timeout.
const leaderWaitMin = 15 * time.Second

// restoreFrom heeds a timeout that the user has given: for each group without a leader, and for a cluster without any.
func (c clusterClient) restoreFrom(ctx context.Context, s restoreSource, o backup.RestoreOptions) (out []backup.Outcome, err error) {
	if c.given > 0 {
		o.LeaderWait = min(max(c.given, leaderWaitMin), time.Minute) // never longer than the default
	}
	err = c.whileAnyGroupLeads(ctx, func(ctx context.Context) (err error) {
		out, err = s.run(ctx, c, o)
		if slices.ContainsFunc(out, func(g backup.Outcome) bool { return g.Result == backup.Failed }) {
			return cmp.Or(err, ctx.Err())
		}
		return err
	})
	return out, err
}

func (c clusterClient) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	ctx, cancel := c.short(ctx)
	defer cancel()
	list, err := c.target.Groups(ctx)
	if err != nil {
		return nil, nodeError(err)
	}
	out := make([]service.GroupInfo, 0, len(list))
	for _, g := range list {
		info, err := groupInfoOf(g)
		if err != nil {
			return nil, err
		}
		out = append(out, info)
	}
	return out, nil
}

func (c clusterClient) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	ctx, cancel := c.short(ctx)
	defer cancel()
	s, err := c.Group(group).Status(ctx)
	if err != nil {
		return service.GroupStatus{}, nodeError(err)
	}
	out := service.GroupStatus{Leader: engine.NodeID(s.GetLeader())}
	if out.GroupInfo, err = groupInfoOf(s.GetInfo()); err != nil {
		return out, err
	}
	for _, r := range s.GetReplicas() {
		history, _ := engine.ParseUUID(r.GetHistory()) // a replica that does not respond has none
		out.Replicas = append(out.Replicas, service.ReplicaStatus{
			Node: engine.NodeID(r.GetNode()), Reachable: r.GetReachable(), Number: r.GetNumber(), History: history,
			Applied: engine.Position(r.GetApplied()), Last: engine.Position(r.GetLast()),
			Machine: service.MachineStatus{Machine: r.GetMachine().GetRuns(), State: r.GetMachine().GetState(), Err: r.GetMachine().GetError()},
		})
		if line := r.GetArchiveLine(); line != "" {
			out.Replicas[len(out.Replicas)-1].Archived = &service.Archived{Line: line}
		}
	}
	return out, nil
}

func (c clusterClient) ClusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	ctx, cancel := c.short(ctx)
	defer cancel()
	return c.askHealth(ctx)
}

func (c clusterClient) CreateGroup(ctx context.Context, s service.GroupSpec) (service.GroupInfo, error) {
	ctx, cancel := c.short(ctx)
	defer cancel()
	g, err := c.target.CreateGroup(ctx, specpb.Message(s))
	if err != nil {
		return service.GroupInfo{}, nodeError(err)
	}
	return groupInfoOf(g)
}

func (c clusterClient) DestroyGroup(ctx context.Context, group, confirm string) error {
	ctx, cancel := c.short(ctx)
	defer cancel()
	return nodeError(c.target.DestroyGroup(ctx, group, confirm))
}

func (c clusterClient) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	r, err := download{what: "backup", take: (*client.Group).SaveSnapshot, explain: explainNoBackup}.copyTo(ctx, c.target, group, w, func(int64) {})
	return service.SnapshotReport{Number: r.GetNumber(), Bytes: r.GetBytes()}, nodeError(err)
}

// Upgrade ignores the options, because a restore sets none.
func (c clusterClient) Upgrade(ctx context.Context, group, machine string, _ service.UpgradeOptions) (service.UpgradeReport, error) {
	ctx, cancel := c.short(ctx)
	defer cancel()
	_, err := c.Group(group).Upgrade(ctx, machine)
	return service.UpgradeReport{Machine: machine}, nodeError(err)
}

func (c clusterClient) PutProgram(ctx context.Context, group, _ string, bundle io.Reader) (service.ProgramReport, error) {
	rep, err := c.putProgram(ctx, group, bundle)
	return service.ProgramReport(rep), nodeError(err)
}

func (c clusterClient) GetProgram(ctx context.Context, group, machine string, w io.Writer) error {
	return nodeError(c.getProgram(ctx, group, machine, w))
}

func (c clusterClient) Play(ctx context.Context, group string, export io.Reader, until service.Until, backup io.Writer) error {
	return nodeError(c.Group(group).Play(ctx, export, until.String(), backup))
}

func (c clusterClient) SetLimits(ctx context.Context, group string, change service.Limits) error {
	ctx, cancel := c.short(ctx)
	defer cancel()
	return nodeError(c.Group(group).SetLimits(ctx, specpb.LimitsMessage(change)))
}

func (c clusterClient) SetQuota(ctx context.Context, group string, bytes int64) error {
	ctx, cancel := c.short(ctx)
	defer cancel()
	return nodeError(c.Group(group).SetQuota(ctx, bytes))
}

func (c clusterClient) Restore(ctx context.Context, group string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	rep, err := c.Group(group).Restore(ctx, r, client.RestoreOptions(o))
	out := service.SnapshotReport{Number: rep.GetNumber(), Bytes: rep.GetBytes()}
	out.Kept, out.KeptNumber, out.NotKept = rep.GetKept(), rep.GetKeptNumber(), rep.GetNotKept()
	if c := rep.GetCatalogue(); c != nil {
		out.Catalogue = &service.CatalogueReport{Created: c.GetCreated(), Existed: c.GetExisted(), Access: c.GetAccess()}
	}
	return out, nodeError(err)
}

func groupInfoOf(g *pb.GroupInfo) (service.GroupInfo, error) {
	id, err := engine.ParseUUID(g.GetId())
	return service.GroupInfo{GroupSpec: specpb.Spec(g.GetSpec()), ID: id, Incarnation: g.GetIncarnation(), System: g.GetSystem()}, err
}

// clusterError wraps a client's error together with the equivalent *engine.Error, which
// package backup can interpret.
type clusterError struct {
	error
	node *engine.Error
}

func (e *clusterError) Unwrap() []error { return []error{e.error, e.node} }

func nodeError(err error) error {
	var e *client.Error
	if !errors.As(err, &e) {
		return err
	}
	code := engine.Code(e.Code)
	if e.Code == pb.CodeUnavailable { // set by the client itself; package engine has no such code
		code = engine.CodeStopped
	}
	return &clusterError{err, &engine.Error{Code: code, Happened: engine.Happened(e.Happened), Message: err.Error()}}
}

const chooseEncryption = "add --recipient KEY, or --plain for a backup that anybody can read; nothing was saved"

// useClusterRecipients sets the recipients for which the nodes encrypt their backups, if they have any.
func useClusterRecipients(ctx context.Context, t *target, o *backup.SaveOptions) error {
	h, err := clusterClient{t}.ClusterHealth(ctx)
	if err != nil {
		return fmt.Errorf("ask whether the cluster encrypts its backups: %w; nothing was saved", err)
	}
	if o.Recipients, err = backup.ParseRecipients(h.BackupRecipients); err == nil {
		err = backup.CheckRecipients(o.Recipients)
	}
	if err != nil {
		return fmt.Errorf("the nodes' backup.recipients: %w; %s", err, chooseEncryption)
	}
	return nil
}
