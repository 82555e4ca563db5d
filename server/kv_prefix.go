package server

import (
	"cmp"
	"net/http"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/kvdelete"
)

type deletedKeys struct {
	Index   uint64 `json:"index"`
	Deleted int    `json:"deleted"`
	More    bool   `json:"more"`
}

// deleteKeys makes one step of deleting the keys with a prefix. The step is one command, also if no
// key is left, so that it takes one number of a session.
func (s *Server) deleteKeys(w http.ResponseWriter, r *request) error {
	all, err := r.flag("all")
	if err != nil {
		return err
	}
	prefix := r.query.Get("prefix")
	if all == (prefix != "") {
		return engine.ErrInvalid.Because("expected either ?prefix= with a text that is not empty, or ?all to delete all keys")
	}
	limit, _, err := r.number("limit")
	if err != nil {
		return err
	}
	a, err := s.keyQuery(r, kv.ListQuery(kv.List{Prefix: prefix, Limit: int(min(cmp.Or(limit, kvdelete.KeysMax), kvdelete.KeysMax)), KeysOnly: true}))
	if err != nil {
		return err
	}
	items, more, err := kv.DecodeList(a.Value)
	if err != nil {
		return notKV(err)
	}
	step := kvdelete.Step(items)
	o, rec, err := s.keyCommand(r, step.Command())
	if err != nil {
		return err
	}
	return answerWritten(w, rec, deletedKeys{rec.Token.Number, kvdelete.Deleted(o), more || len(step.Then) < len(items) || rec.Duplicate}) // a retry has not deleted what it has listed
}
