package framework

import (
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/prometheus/client_golang/prometheus"
)

// The names in this file have moved to other packages. They remain here for older programs.

// Deprecated: use package catalogue.
const (
	CatalogueMachine = catalogue.MachineName
)

// Deprecated: use catalogue.ClusterID.
func ClusterID(nodes []engine.NodeID) engine.UUID { return catalogue.ClusterID(nodes) }

// Deprecated: use catalogue.SystemGroupID.
func SystemGroupID(cluster engine.UUID) engine.UUID { return catalogue.SystemGroupID(cluster) }

// Deprecated: use package engine.
type (
	Change         = engine.Change
	ChangeOp       = engine.ChangeOp
	Code           = engine.Code
	CompactedError = engine.CompactedError
	DiskFault      = engine.DiskFault
	DiskFaults     = engine.DiskFaults
	Engine         = engine.Engine
	EngineConfig   = engine.Config
	EngineDriver   = engine.Driver
	EngineMetrics  = engine.Metrics
	EngineStatus   = engine.Status
	Entry          = engine.Entry
	Error          = engine.Error
	Features       = engine.Features
	GroupIdentity  = engine.GroupIdentity
	Happened       = engine.Happened
	Host           = engine.Host
	Kind           = engine.Kind
	Member         = engine.Member
	Membership     = engine.Membership
	NodeID         = engine.NodeID
	Outcome        = engine.Outcome
	PeerConn       = engine.PeerConn
	PeerListener   = engine.PeerListener
	PeerProgress   = engine.PeerProgress
	Plane          = engine.Plane
	Position       = engine.Position
	Proposal       = engine.Proposal
	RecoverReport  = engine.RecoverReport
	RefusalCode    = engine.RefusalCode
	RefusedError   = engine.RefusedError
	Resolver       = engine.Resolver
	Role           = engine.Role
	Streams        = engine.Streams
	Suffrage       = engine.Suffrage
	Term           = engine.Term
	UUID           = engine.UUID
)

// Deprecated: use package engine.
const (
	AddLearner            = engine.AddLearner
	CodeBusy              = engine.CodeBusy
	CodeChangeInProgress  = engine.CodeChangeInProgress
	CodeCompacted         = engine.CodeCompacted
	CodeConflict          = engine.CodeConflict
	CodeDeadline          = engine.CodeDeadline
	CodeDenied            = engine.CodeDenied
	CodeGroupDown         = engine.CodeGroupDown
	CodeGroupExists       = engine.CodeGroupExists
	CodeHalted            = engine.CodeHalted
	CodeInternal          = engine.CodeInternal
	CodeInvalid           = engine.CodeInvalid
	CodeMachineDown       = engine.CodeMachineDown
	CodeMaybe             = engine.CodeMaybe
	CodeMembershipChanged = engine.CodeMembershipChanged
	CodeNoQuorum          = engine.CodeNoQuorum
	CodeNoSuchGroup       = engine.CodeNoSuchGroup
	CodeNoSuchNode        = engine.CodeNoSuchNode
	CodeNotCaughtUp       = engine.CodeNotCaughtUp
	CodeNotLeader         = engine.CodeNotLeader
	CodeNotUpgraded       = engine.CodeNotUpgraded
	CodeOtherHistory      = engine.CodeOtherHistory
	CodeOutOfOrder        = engine.CodeOutOfOrder
	CodeResultGone        = engine.CodeResultGone
	CodeSessionExpired    = engine.CodeSessionExpired
	CodeStopped           = engine.CodeStopped
	CodeTooLarge          = engine.CodeTooLarge
	CodeUnsupported       = engine.CodeUnsupported
	CodeWindow            = engine.CodeWindow
	CodeWouldLoseQuorum   = engine.CodeWouldLoseQuorum
	Demote                = engine.Demote
	KindCommand           = engine.KindCommand
	KindControl           = engine.KindControl
	Learner               = engine.Learner
	Maybe                 = engine.Maybe
	No                    = engine.No
	PlaneBulk             = engine.PlaneBulk
	PlanePeer             = engine.PlanePeer
	PlaneRaft             = engine.PlaneRaft
	PlaneVSR              = engine.PlaneVSR
	Promote               = engine.Promote
	RefusedBusy           = engine.RefusedBusy
	RefusedCluster        = engine.RefusedCluster
	RefusedIdentity       = engine.RefusedIdentity
	RefusedIncarnation    = engine.RefusedIncarnation
	RefusedListener       = engine.RefusedListener
	RefusedMalformed      = engine.RefusedMalformed
	RefusedNode           = engine.RefusedNode
	RefusedSameID         = engine.RefusedSameID
	RefusedVersion        = engine.RefusedVersion
	Remove                = engine.Remove
	RoleCandidate         = engine.RoleCandidate
	RoleFollower          = engine.RoleFollower
	RoleLeader            = engine.RoleLeader
	RoleLearner           = engine.RoleLearner
	RoleStopped           = engine.RoleStopped
	SnapshotBytesPerSec   = engine.SnapshotBytesPerSec
	Voter                 = engine.Voter
	Yes                   = engine.Yes
)

// Deprecated: use package engine.
var (
	ErrBusy              = engine.ErrBusy
	ErrChangeInProgress  = engine.ErrChangeInProgress
	ErrCompacted         = engine.ErrCompacted
	ErrConflict          = engine.ErrConflict
	ErrDeadline          = engine.ErrDeadline
	ErrDenied            = engine.ErrDenied
	ErrGroupDown         = engine.ErrGroupDown
	ErrGroupExists       = engine.ErrGroupExists
	ErrHalted            = engine.ErrHalted
	ErrInternal          = engine.ErrInternal
	ErrInvalid           = engine.ErrInvalid
	ErrMachineDown       = engine.ErrMachineDown
	ErrMaybe             = engine.ErrMaybe
	ErrMembershipChanged = engine.ErrMembershipChanged
	ErrNoQuorum          = engine.ErrNoQuorum
	ErrNoSnapshot        = engine.ErrNoSnapshot
	ErrNoSuchGroup       = engine.ErrNoSuchGroup
	ErrNoSuchNode        = engine.ErrNoSuchNode
	ErrNotCaughtUp       = engine.ErrNotCaughtUp
	ErrNotLeader         = engine.ErrNotLeader
	ErrNotUpgraded       = engine.ErrNotUpgraded
	ErrOtherHistory      = engine.ErrOtherHistory
	ErrOutOfOrder        = engine.ErrOutOfOrder
	ErrResultGone        = engine.ErrResultGone
	ErrSessionExpired    = engine.ErrSessionExpired
	ErrStopped           = engine.ErrStopped
	ErrTooLarge          = engine.ErrTooLarge
	ErrUnsupported       = engine.ErrUnsupported
	ErrWindow            = engine.ErrWindow
	ErrWouldLoseQuorum   = engine.ErrWouldLoseQuorum
)

// Deprecated: use engine.AsError.
func AsError(err error) *engine.Error { return engine.AsError(err) }

// Deprecated: use engine.BeyondRepair.
func BeyondRepair(err error) error { return engine.BeyondRepair(err) }

// Deprecated: use engine.HappenedOf.
func HappenedOf(err error) engine.Happened { return engine.HappenedOf(err) }

// Deprecated: use engine.NewDiskFaults.
func NewDiskFaults() *engine.DiskFaults { return engine.NewDiskFaults() }

// Deprecated: use engine.NewMetrics.
func NewEngineMetrics(prefix string, labels prometheus.Labels) *engine.Metrics {
	return engine.NewMetrics(prefix, labels)
}

// Deprecated: use engine.ParseUUID.
func ParseUUID(s string) (engine.UUID, error) { return engine.ParseUUID(s) }

// Deprecated: use package replica.
type (
	BackupInfo     = replica.BackupInfo
	DamagedError   = replica.DamagedError
	Group          = replica.Group
	GroupConfig    = replica.GroupConfig
	QueueLimits    = replica.QueueLimits
	SnapshotPolicy = replica.SnapshotPolicy
)

// Deprecated: use replica.InspectBackup.
func InspectBackup(r io.Reader) (replica.BackupInfo, error) { return replica.InspectBackup(r) }

// Deprecated: use replica.LatencyBound.
func LatencyBound(i int) time.Duration { return replica.LatencyBound(i) }

// Deprecated: use replica.OpenGroup.
func OpenGroup(ctx context.Context, c replica.GroupConfig) (*replica.Group, error) {
	return replica.OpenGroup(ctx, c)
}

// These names moved to package service. They remain in this package for older programs.

// Deprecated: use package service.
type (
	Answer         = service.Answer
	ChangeRequest  = service.ChangeRequest
	Checksum       = service.Checksum
	Command        = service.Command
	Consistency    = service.Consistency
	DigestPoint    = service.DigestPoint
	DigestReport   = service.DigestReport
	GroupInfo      = service.GroupInfo
	GroupSpec      = service.GroupSpec
	GroupStatus    = service.GroupStatus
	HaltedCommand  = service.HaltedCommand
	Latency        = service.Latency
	Leadership     = service.Leadership
	Limits         = service.Limits
	MachineStatus  = service.MachineStatus
	NodeInfo       = service.NodeInfo
	ReadQuery      = service.ReadQuery
	Receipt        = service.Receipt
	ReplicaStatus  = service.ReplicaStatus
	Resolution     = service.Resolution
	Retry          = service.Retry
	Service        = service.Service
	Session        = service.Session
	SessionID      = service.SessionID
	SessionOptions = service.SessionOptions
	SnapshotReport = service.SnapshotReport
	Standing       = service.Standing
	TailEntry      = service.TailEntry
	Token          = service.Token
	UpgradeReport  = service.UpgradeReport
	UpgradeStatus  = service.UpgradeStatus
)

// Deprecated: use package service.
const (
	CommandBytesMax = service.CommandBytesMax
	FromLeader      = service.FromLeader
	Linearizable    = service.Linearizable
	Stale           = service.Stale
	SystemGroup     = service.SystemGroup
)

// Deprecated: use service.ParseConsistency.
func ParseConsistency(s string) (service.Consistency, error) { return service.ParseConsistency(s) }

// Deprecated: use service.ValidName.
func ValidName(name string) error { return service.ValidName(name) }

// Deprecated: use package streamnet.
type (
	Direction     = streamnet.Direction
	Faults        = streamnet.Faults
	LinkFault     = streamnet.LinkFault
	StreamNet     = streamnet.Net
	StreamTLS     = streamnet.TLS
	StreamsConfig = streamnet.Config
)

// Deprecated: use package streamnet.
const (
	BothWays = streamnet.BothWays
	FromNode = streamnet.FromNode
	ToNode   = streamnet.ToNode
)

// Deprecated: use streamnet.New.
func NewStreams(c streamnet.Config) (*streamnet.Net, error) { return streamnet.New(c) }

// Deprecated: use streamnet.NewFaults.
func NewFaults() *streamnet.Faults { return streamnet.NewFaults() }
