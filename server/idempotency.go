package server

import (
	"cmp"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// keyFromPB leaves the feature level to the service, which refuses a key that it cannot honor.
func (s *Server) keyFromPB(who sender, name string) (service.IdempotencyKey, error) {
	if name == "" {
		return service.IdempotencyKey{}, nil
	}
	key := service.IdempotencyKey{Name: name, Owner: who.owner}
	return key, cmp.Or(key.Validate(), s.opt.keys.refusal)
}

// keyFromHeader returns no key while the cluster cannot honor it, because earlier releases ignore the header.
func (s *Server) keyFromHeader(r *request) (key service.IdempotencyKey, _ error) {
	names := r.Header[headerKey]
	keys, unknown := s.opt.keys.get()
	if len(names) == 0 || unknown != nil {
		return key, nil
	}
	switch err := keys.CheckKeys(r.Context()); {
	case errors.Is(err, engine.ErrUnsupported):
		return key, nil
	case err != nil:
		return key, err
	case len(names) > 1:
		return key, engine.ErrInvalid.Because("the request has the header %s %d times; nothing was done", headerKey, len(names))
	case names[0] != `""`: // an empty structured field
		key = service.IdempotencyKey{Name: names[0], Owner: r.who.owner}
	}
	return key, key.Validate()
}

// refuseKey is for writes that a key would not make safe to repeat.
func (s *Server) refuseKey(r *request, what string) error {
	key, err := s.keyFromHeader(r)
	if key.Name != "" {
		return engine.ErrInvalid.Because("%s takes no %s: send the request without it; nothing was done", what, headerKey)
	}
	return err
}
