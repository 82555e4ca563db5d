package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) ListAccess(context.Context, *pb.ListAccessRequest) (*pb.ListAccessResponse, error) {
	list, _ := p.svc.AccessRules()
	return &pb.ListAccessResponse{Access: each(list, func(g service.Grant) *pb.Access {
		return &pb.Access{Name: g.Name, Certificate: g.Certificate, Owner: g.Owner, RateLimit: g.RateLimit, Since: g.Since, Rules: each(g.Rules, func(r service.AccessRule) *pb.AccessRule {
			return &pb.AccessRule{Right: string(r.Right), Groups: r.Groups, Keys: r.Keys}
		})}
	})}, nil
}

// errNoTokenFile refuses access rules on a node without an administrator token, because
// the rules would protect nothing.
var errNoTokenFile = engine.ErrInvalid.Because("this node has no client.token_file, so everybody may do everything, and rules would have no effect: set it on every node first")

// checkRestore refuses the access rules of a backup for the same reason.
func (c *callers) checkRestore(o service.RestoreOptions) error {
	if c.open && o.Access != nil && *o.Access {
		return engine.ErrConflict.Because("%s, or restore with --no-access; nothing was restored", errNoTokenFile.Message)
	}
	return nil
}

func (p *rpc) SetAccess(ctx context.Context, m *pb.SetAccessRequest) (*pb.SetAccessResponse, error) {
	if p.s.callers.open {
		return nil, toConnect(errNoTokenFile)
	}
	g := service.Grant{Name: m.GetAccess().GetName(), Token: m.TokenSha256, Certificate: m.GetAccess().GetCertificate()}
	if a := m.GetAccess(); a != nil {
		g.Owner, g.RateLimit = a.Owner, a.RateLimit
	}
	for _, r := range m.GetAccess().GetRules() {
		g.Rules = append(g.Rules, service.AccessRule{Right: service.Right(r.Right), Groups: r.Groups, Keys: r.Keys})
	}
	return &pb.SetAccessResponse{}, toConnect(p.svc.SetAccess(ctx, g))
}

func (p *rpc) RemoveAccess(ctx context.Context, m *pb.RemoveAccessRequest) (*pb.RemoveAccessResponse, error) {
	return &pb.RemoveAccessResponse{}, toConnect(p.svc.RemoveAccess(ctx, m.Name))
}
