package server

import (
	"context"
	"net/http"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
	"google.golang.org/protobuf/types/known/structpb"
)

// checkSource checks the sender's right to the second group of a request, whose program the first one gets.
func (s sender) checkSource(source string) error {
	if source == "" {
		return engine.ErrInvalid.Because("the request names no source, the group whose program is meant")
	}
	_, err := s.check(need{admin, groupData}, source)
	return err
}

func (p *rpc) CreateGroupFrom(ctx context.Context, m *pb.CreateGroupFromRequest) (*pb.CreateGroupResponse, error) {
	who := callInfoFrom(ctx).sender
	if err := who.checkSource(m.Source); err != nil {
		return nil, toConnect(err)
	}
	info, err := p.svc.CreateGroupFrom(ctx, specpb.Spec(m.Spec), who.who(), m.Source)
	return &pb.CreateGroupResponse{Group: groupPB(info)}, toConnect(err)
}

func (s *Server) copyProgram(w http.ResponseWriter, r *request) error {
	source := r.query.Get("source")
	audited := map[string]*structpb.Value{}
	r.audited = &structpb.Struct{Fields: audited}
	audited["source"] = structpb.NewStringValue(source)
	if err := r.who.checkSource(source); err != nil {
		return err
	}
	ctx, cancel := s.waitContext(r.Context(), waitMax)
	defer cancel()
	rep, err := s.svc.CopyProgram(ctx, r.group, r.who.who(), source, r.machine)
	audited["key"] = structpb.NewStringValue(rep.Key)
	if err == nil {
		writeJSON(w, http.StatusOK, rep)
	}
	return err
}
