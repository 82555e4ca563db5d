package server

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpcreflect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

// procedures lists all gRPC methods and the rights that each needs.
var procedures = map[string]need{
	pb.DiarchyProposeProcedure: {writer, keyData},
	pb.DiarchyQueryProcedure:   {reader, keyData},
	// A Stream carries queries and commands. batch.go checks the sender's rights to each.
	pb.DiarchyStreamProcedure:           {reader, noData},
	pb.DiarchyOpenSessionProcedure:      {writer, groupStatus},
	pb.DiarchyCloseSessionProcedure:     {writer, groupStatus},
	pb.DiarchyKeepAliveProcedure:        {writer, groupStatus},
	pb.DiarchyAwaitCallsProcedure:       {writer, groupStatus},
	pb.DiarchyGiveUpProcedure:           {writer, groupStatus},
	pb.DiarchyEventsProcedure:           {reader, topicData},
	pb.DiarchyWatchKeysProcedure:        {reader, noData}, // it checks the rights to each watch
	pb.DiarchyTailProcedure:             {reader, groupHistory},
	pb.DiarchyWaitIndexProcedure:        {reader, groupStatus},
	pb.DiarchyListGroupsProcedure:       {reader, clusterData},
	pb.DiarchyGroupStatusProcedure:      {reader, groupStatus},
	pb.DiarchyCreateGroupProcedure:      {admin, groupData},
	pb.DiarchyCreateGroupFromProcedure:  {admin, groupData}, // and the same for its source
	pb.DiarchyDestroyGroupProcedure:     {admin, groupData},
	pb.DiarchyChangeMembershipProcedure: {admin, groupData},
	pb.DiarchyReplaceProcedure:          {admin, groupData},
	pb.DiarchyTransferProcedure:         {admin, groupData},
	pb.DiarchyTryUpgradeProcedure:       {admin, groupData},
	pb.DiarchyUpgradeProcedure:          {admin, groupData},
	pb.DiarchyRevertProcedure:           {admin, groupData},
	pb.DiarchyRebuildProcedure:          {admin, groupData},
	pb.DiarchyAcceptProcedure:           {admin, groupData},
	pb.DiarchyCheckStatesProcedure:      {admin, groupData},
	pb.DiarchyShrinkProcedure:           {admin, groupData},
	pb.DiarchyPurgeProcedure:            {admin, groupData},
	pb.DiarchyResolveProcedure:          {admin, groupData},
	pb.DiarchyTakeSnapshotProcedure:     {admin, groupData},
	pb.DiarchyChecksumProcedure:         {reader, groupData},
	pb.DiarchyReadStateProcedure:        {reader, groupData},
	pb.DiarchySelectProcedure:           {reader, groupData},
	pb.DiarchySaveSnapshotProcedure:     {reader, groupHistory},
	pb.DiarchyExportProcedure:           {reader, groupHistory},
	pb.DiarchyRestoreSnapshotProcedure:  {admin, groupData},
	// ListNodes hides most of its answer from senders without the right to read the cluster's
	// data.
	pb.DiarchyListNodesProcedure:      {reader, noData},
	pb.DiarchyMembersProcedure:        {reader, clusterData},
	pb.DiarchyJoinProcedure:           {admin, clusterData},
	pb.DiarchyLeaveProcedure:          {admin, clusterData},
	pb.DiarchyForceLeaveProcedure:     {admin, clusterData},
	pb.DiarchyListPluginsProcedure:    {reader, clusterData},
	pb.DiarchyPluginInfoProcedure:     {reader, clusterData},
	pb.DiarchyStatusProcedure:         {reader, clusterData},
	pb.DiarchyVersionProcedure:        {reader, noData},
	pb.DiarchyReleaseStatusProcedure:  {reader, clusterData},
	pb.DiarchyFinishUpgradeProcedure:  {admin, clusterData},
	pb.DiarchyDrainNodeProcedure:      {admin, clusterData},
	pb.DiarchyRebalanceProcedure:      {admin, clusterData},
	pb.DiarchySetAutoMovesProcedure:   {admin, clusterData},
	pb.DiarchySetLeaderZonesProcedure: {admin, clusterData},
	pb.DiarchySetStandbyProcedure:     {admin, clusterData},
	pb.DiarchyTakeOverProcedure:       {admin, clusterData},
	pb.DiarchySetTiedProcedure:        {admin, groupData},
	pb.DiarchyPlaceLeaderProcedure:    {admin, groupData},
	pb.DiarchySetOnCrashProcedure:     {admin, groupData},
	pb.DiarchySetLimitsProcedure:      {admin, groupData},
	pb.DiarchySetQuotaProcedure:       {admin, groupData},
	pb.DiarchySwitchEngineProcedure:   {admin, groupData},

	pb.DiarchyReserveTerminationProcedure: {admin, clusterData},
	pb.DiarchyReleaseTerminationProcedure: {admin, clusterData},

	pb.DiarchyListConsumersProcedure:   {reader, groupData},
	pb.DiarchyCreateConsumerProcedure:  {admin, groupData},
	pb.DiarchyDeleteConsumerProcedure:  {admin, groupData},
	pb.DiarchySkipEventsProcedure:      {admin, groupData},
	pb.DiarchyFetchEventsProcedure:     toConsume,
	pb.DiarchyAckEventsProcedure:       toConsume,
	pb.DiarchyReleaseConsumerProcedure: toConsume,
	pb.DiarchyResumeConsumerProcedure:  toConsume,

	pb.DiarchyListAccessProcedure:   {reader, clusterData},
	pb.DiarchySetAccessProcedure:    {admin, clusterData},
	pb.DiarchyRemoveAccessProcedure: {admin, clusterData},

	healthCheck:                             public,
	healthWatch:                             {reader, noData},
	reflectV1 + "ServerReflectionInfo":      {reader, noData},
	reflectV1Alpha + "ServerReflectionInfo": {reader, noData},
}

const (
	reflectV1      = "/" + grpcreflect.ReflectV1ServiceName + "/"
	reflectV1Alpha = "/" + grpcreflect.ReflectV1AlphaServiceName + "/"
)

// rpcHandlers returns the gRPC services by path prefix.
func (s *Server) rpcHandlers() map[string]http.Handler {
	limit := connect.WithHandlerOptions(s.decoding(), connect.WithInterceptors(gate{s}))
	reflector := grpcreflect.NewStaticReflector(pb.DiarchyName, "grpc.health.v1.Health")
	out := map[string]http.Handler{healthPrefix: s.healthHandler(limit)}
	add := func(prefix string, h http.Handler) { out[prefix] = h }
	add(pb.NewDiarchyHandler(&rpc{s: s, svc: s.svc, purgeRPC: purgeRPC{s.svc}}, limit))
	add(grpcreflect.NewHandlerV1(reflector, limit))
	add(grpcreflect.NewHandlerV1Alpha(reflector, limit))
	return out
}

// rpc implements the gRPC service. Each method converts a message into a call of
// service.Service, and the call's result into a message. A message that is returned with an error is
// not sent. The gate has checked the rights, and set the time limit.
type rpc struct {
	s   *Server
	svc service.Service
	purgeRPC
}

// limitCall sets the time limit of a call that is not a stream. The client's deadline counts, if it has one.
func (s *Server) limitCall(ctx context.Context, procedure string) (context.Context, context.CancelFunc) {
	limit := s.cfg.RequestTimeout
	switch procedure {
	case pb.DiarchyAwaitCallsProcedure, pb.DiarchyWaitIndexProcedure, healthCheck, // these have limits of their own
		pb.DiarchyVersionProcedure, pb.DiarchyListAccessProcedure: // and these never wait
		return ctx, func() {}
	case pb.DiarchyRebuildProcedure, pb.DiarchyAcceptProcedure, pb.DiarchyDrainNodeProcedure, pb.DiarchyLeaveProcedure, pb.DiarchyStatusProcedure,
		pb.DiarchyListPluginsProcedure, pb.DiarchyPluginInfoProcedure, pb.DiarchyRevertProcedure, pb.DiarchyFetchEventsProcedure,
		pb.DiarchyCheckStatesProcedure, pb.DiarchyShrinkProcedure, pb.DiarchyPurgeProcedure: // no limit unless the client has set one
		limit = 0
	case pb.DiarchyCreateGroupProcedure, pb.DiarchyDestroyGroupProcedure, pb.DiarchyChangeMembershipProcedure, pb.DiarchyReplaceProcedure,
		pb.DiarchyTransferProcedure, pb.DiarchyTakeSnapshotProcedure, pb.DiarchyUpgradeProcedure, pb.DiarchyTryUpgradeProcedure,
		pb.DiarchyCreateGroupFromProcedure,
		pb.DiarchyResolveProcedure, pb.DiarchyFinishUpgradeProcedure, pb.DiarchySwitchEngineProcedure: // a replica may have much data, or lag behind
		limit = waitMax
	}
	if end, ok := ctx.Deadline(); ok {
		limit = leaveTimeToAnswer(time.Until(end))
	} else if limit == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, limit)
}

// leaveTimeToAnswer shortens a client's timeout a little. So the server's error reaches the
// client before the client gives up.
func leaveTimeToAnswer(d time.Duration) time.Duration { return d - min(d/10, 100*time.Millisecond) }

func (p *rpc) Propose(ctx context.Context, m *pb.ProposeRequest) (*pb.ProposeResponse, error) {
	call := callInfoFrom(ctx)
	session, err := sessionFromPB(call.sender, m.Session, m.Seq, m.AckedBelow)
	if err == nil {
		err = p.s.checkSize(m.Data)
	}
	var key service.IdempotencyKey
	if err == nil {
		key, err = p.s.keyOfCall(ctx, call, m.IdempotencyKey)
	}
	if err != nil {
		return nil, toConnect(err)
	}
	rec, err := p.s.propose(ctx, m.Group, service.Command{Data: m.Data, Session: session, Key: key, NoForward: m.NoForward})
	if key.Name != "" && len(call.header[headerKey]) > 0 {
		confirmKey(call.out.Header(), rec)
	}
	if err != nil {
		return nil, toConnect(call.errorFor(m.Group, err))
	}
	return &pb.ProposeResponse{Token: tokenPB(rec.Token), Value: rec.Value, Error: service.ValidText(rec.Err), Duplicate: rec.Duplicate}, nil
}

func (p *rpc) Query(ctx context.Context, m *pb.QueryRequest) (*pb.QueryResponse, error) {
	q, err := readFromPB(m.Data, m.Consistency, m.After, m.NoForward)
	if err == nil {
		err = p.s.checkQuerySize(m.Group, m.Data)
	}
	if err == nil {
		q.Data, err = callInfoFrom(ctx).boundQuery(ctx, p.s, m.Group, q.Data)
	}
	if err != nil {
		return nil, toConnect(err)
	}
	a, err := p.s.query(ctx, m.Group, q)
	if err != nil {
		return nil, toConnect(callInfoFrom(ctx).errorFor(m.Group, err))
	}
	return &pb.QueryResponse{Value: a.Value, Token: tokenPB(a.Token), Time: unixNano(a.Time), Age: int64(a.Age)}, nil
}

func (p *rpc) OpenSession(ctx context.Context, m *pb.OpenSessionRequest) (*pb.OpenSessionResponse, error) {
	id, err := sessionIDFromPB(m.Session)
	if err != nil {
		return nil, toConnect(err)
	}
	who := callInfoFrom(ctx).sender
	err = p.s.openSession(ctx, who, m.Group, id, m.Ordered, time.Duration(m.TimeoutMs)*time.Millisecond)
	return &pb.OpenSessionResponse{TimeoutMs: m.TimeoutMs}, toConnect(who.errorFor(m.Group, err))
}

func (p *rpc) CloseSession(ctx context.Context, m *pb.CloseSessionRequest) (*pb.CloseSessionResponse, error) {
	id, err := sessionIDFromPB(m.Session)
	if err != nil {
		return nil, toConnect(err)
	}
	who := callInfoFrom(ctx).sender
	return &pb.CloseSessionResponse{}, toConnect(who.errorFor(m.Group, p.s.closeSession(ctx, who, m.Group, id)))
}

func (p *rpc) Tail(ctx context.Context, m *pb.TailRequest, out *connect.ServerStream[pb.TailResponse]) error {
	from, err := positionFromPB(m.History, m.From)
	if err != nil {
		return toConnect(err)
	}
	return toConnect(p.s.tail(ctx, m.Group, from, func(entries []service.TailEntry) error {
		batch := &pb.TailResponse{Entries: make([]*pb.TailEntry, len(entries)), Incarnation: p.s.incarnation()}
		for i, e := range entries {
			batch.Entries[i] = &pb.TailEntry{Number: e.Number, Time: unixNano(e.Time), Data: e.Data}
		}
		if len(entries) > 0 {
			batch.History = entries[0].History[:]
		}
		return out.Send(batch)
	}))
}

func (p *rpc) WaitIndex(ctx context.Context, m *pb.WaitIndexRequest) (*pb.WaitIndexResponse, error) {
	after, err := positionFromPB(m.History, m.After)
	if err != nil {
		return nil, toConnect(err)
	}
	ctx, cancel := p.s.waitContext(ctx, cmp.Or(time.Duration(m.TimeoutMs)*time.Millisecond, usualWait))
	defer cancel()
	now, err := p.svc.WaitAfter(ctx, m.Group, after)
	return &pb.WaitIndexResponse{Number: now.Number, History: now.History[:]}, toConnect(callInfoFrom(ctx).errorFor(m.Group, err))
}

// positionFromPB is like tokenFromPB, but the history may be missing.
func positionFromPB(history []byte, number uint64) (service.Token, error) {
	if len(history) == 0 {
		return service.Token{Number: number}, nil
	}
	return tokenFromPB(&pb.Token{History: history, Number: number})
}

// Stream serves the method Stream to all clients except the Go client, which uses frames
// (direct.go).
func (p *rpc) Stream(ctx context.Context, bidi *connect.BidiStream[pb.StreamRequest, pb.StreamResponse]) error {
	d := callInfoFrom(ctx)
	return toConnect(p.s.serveBatches(ctx, d.sender, connectPipe{bidi, d.in, d.out}))
}

type connectPipe struct {
	*connect.BidiStream[pb.StreamRequest, pb.StreamResponse]
	in  *meteredBody
	out *stallWriter
}

func (c connectPipe) Receive() (*pb.StreamRequest, error) {
	m, err := c.BidiStream.Receive()
	if err != nil && c.in.refusal != nil {
		err = c.in.refusal
	}
	return m, err
}

func (c connectPipe) cut() { c.out.cut() }

func (c connectPipe) interrupt() bool { return c.out.interrupt() }
