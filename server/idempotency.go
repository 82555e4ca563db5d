package server

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// keyFromPB leaves the feature level to the service, which refuses a key that it cannot honor.
func (s *Server) keyFromPB(who sender, name string) (service.IdempotencyKey, error) {
	if name == "" {
		return service.IdempotencyKey{}, nil
	}
	key := service.IdempotencyKey{Name: name, Owner: who.owner}
	return key, key.Validate()
}

// keyFromHeader returns no key while the cluster cannot honor it, that is, below feature level 8.
func (s *Server) keyFromHeader(ctx context.Context, h http.Header, owner service.Owner) (key service.IdempotencyKey, _ error) {
	names := h[headerKey]
	if len(names) == 0 {
		return key, nil
	}
	switch err := s.svc.CheckKeys(ctx); {
	case errors.Is(err, engine.ErrUnsupported):
		return key, nil
	case err != nil:
		return key, err
	case len(names) > 1:
		return key, engine.ErrInvalid.Because("the request has the header %s %d times; nothing was done", headerKey, len(names))
	case names[0] != `""`: // an empty structured field
		key = service.IdempotencyKey{Name: names[0], Owner: owner}
	}
	return key, key.Validate()
}

// keyOfCall returns the key of a call of Propose, which may be in its field, its header or both.
func (s *Server) keyOfCall(ctx context.Context, call *callInfo, field string) (service.IdempotencyKey, error) {
	key, err := s.keyFromHeader(ctx, call.header, call.owner)
	switch {
	case err != nil:
		return key, err
	case key.Name == "":
		return s.keyFromPB(call.sender, field)
	case field != "" && field != key.Name && field != key.Unquoted().Name:
		return key, engine.ErrInvalid.Because("the header %s and the field idempotency_key differ: send only one of them; nothing was done", headerKey)
	}
	return key, nil
}

// confirmKey sets the headers of the response to a command whose header had a key. A rejection gets them too.
func confirmKey(h http.Header, rec service.Receipt) {
	h.Set(headerKeyed, "true")
	if rec.Duplicate {
		h.Set(headerRepeated, "true")
	}
}

// refuseKey is for writes that a key would not make safe to repeat.
func (s *Server) refuseKey(ctx context.Context, h http.Header, what string) error {
	key, err := s.keyFromHeader(ctx, h, 0)
	if key.Name != "" {
		return engine.ErrInvalid.Because("%s takes no %s, so a repeat could take effect again: send the request without it; nothing was done", what, headerKey)
	}
	return err
}

// refuseKeyOfRoute rejects the header for every route that writes, unless the route's description lists it.
// So a new route cannot ignore it. Reads do ignore it.
func (s *Server) refuseKeyOfRoute(r *request, rt *route) error {
	writes := rt.method != http.MethodGet && rt.need.permission > reader || rt.path == directPath
	if !writes || len(r.Header[headerKey]) == 0 {
		return nil
	}
	name := rt.method + " " + rt.path
	if slices.Contains(operations[name].sends, headerKey) {
		return nil
	}
	return s.refuseKey(r.Context(), r.Header, name)
}

// refuseKeyOfCall is refuseKeyOfRoute for gRPC methods, of which only Propose honors the header.
func (s *Server) refuseKeyOfCall(ctx context.Context, procedure string) error {
	h := callInfoFrom(ctx).header
	switch {
	case len(h[headerKey]) == 0, procedure == pb.DiarchyProposeProcedure, procedure == pb.DiarchyAwaitCallsProcedure: // the last only waits
		return nil
	case procedure == pb.DiarchyStreamProcedure:
		return s.refuseKey(ctx, h, "Stream, whose proposals each have the field idempotency_key,")
	case procedures[procedure].permission > reader:
		return s.refuseKey(ctx, h, path.Base(procedure))
	}
	return nil
}
