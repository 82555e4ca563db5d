package server

import (
	"cmp"
	"context"
	"encoding/base64"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// writeResult is the JSON response to a change of one key.
type writeResult struct {
	// Index is the command's number. Revision is the key's new revision.
	Index    uint64 `json:"index"`
	Revision uint64 `json:"revision"`
	// Deleted reports whether the key existed. It is set only in the response to DELETE.
	Deleted *bool `json:"deleted,omitempty"`
}

func (s *Server) putKey(w http.ResponseWriter, r *request) error {
	if r.query.Has("hold") {
		return s.holdKey(w, r)
	} else if r.query.Has("wait") {
		return engine.ErrInvalid.Because("?wait needs ?hold=lock")
	}
	cas, hasCAS, badCAS := r.number("cas")
	ttl, badTTL := r.duration("ttl")
	if err := cmp.Or(badCAS, badTTL); err != nil {
		return err
	}
	value, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	command := kv.Put(r.key, value, ttl)
	if hasCAS {
		command = kv.CAS(r.key, cas, value, ttl)
	}
	o, rec, err := s.keyCommand(r, command)
	if err != nil {
		return err
	}
	return answerWritten(w, rec, writeResult{Index: rec.Token.Number, Revision: o.Revision})
}

func (s *Server) deleteKey(w http.ResponseWriter, r *request) error {
	cas, hasCAS, err := r.number("cas")
	if err != nil {
		return err
	}
	command := kv.Delete(r.key)
	if hasCAS {
		command = kv.DeleteIf(r.key, cas)
	}
	o, rec, err := s.keyCommand(r, command)
	if err != nil {
		return err
	}
	return answerWritten(w, rec, writeResult{Index: rec.Token.Number, Revision: o.Revision, Deleted: &o.OK})
}

func answerWritten(w http.ResponseWriter, rec service.Receipt, a any) error {
	setReceipt(w.Header(), rec)
	writeJSON(w, http.StatusOK, a)
	return nil
}

// keyCommand executes a command of the key-value machine.
func (s *Server) keyCommand(r *request, command []byte) (kv.Outcome, service.Receipt, error) {
	if err := kv.CheckCommand(command); err != nil {
		return kv.Outcome{}, service.Receipt{}, engine.ErrInvalid.Because("%s", err)
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return kv.Outcome{}, service.Receipt{}, err
	}
	defer cancel()
	if err := s.requireKV(ctx, r.group); err != nil {
		return kv.Outcome{}, service.Receipt{}, err
	}
	rec, err := s.proposeHTTP(ctx, r, command)
	if err != nil {
		return kv.Outcome{}, rec, err
	}
	o, decodeErr := kv.DecodeOutcome(rec.Value)
	switch {
	case decodeErr == nil && o.Conflict():
		return o, rec, &engine.Error{Code: pb.CodeConflict, Index: o.Revision,
			Message: "the key is at revision " + strconv.FormatUint(o.Revision, 10) + ", not at the given one; nothing was written"}
	case rec.Err != "":
		return o, rec, refused(rec)
	case decodeErr != nil:
		return o, rec, notKV(decodeErr)
	}
	return o, rec, nil
}

// refused is the error for a command that the state machine refused.
func refused(rec service.Receipt) error {
	if fsm.IsSkipped(rec.Err) {
		return &engine.Error{Code: pb.CodeSkipped, Message: rec.Err, Index: rec.Token.Number}
	}
	code := engine.Code(pb.CodeRefused)
	if fsm.IsOverQuota(rec.Err) {
		code = pb.CodeOverQuota
	}
	return &engine.Error{Code: code, Happened: engine.Yes, Message: rec.Err, Index: rec.Token.Number}
}

// notKV is the error if a group's answer shows that the group does not run the key-value
// machine.
func notKV(err error) error {
	return engine.ErrInternal.Because("the group does not run the key-value machine: its answer cannot be decoded: %s", err)
}

func (s *Server) getKey(w http.ResponseWriter, r *request) error {
	q := kv.GetQuery(r.key)
	a, err := s.keyQuery(r, q)
	if err != nil {
		return err
	}
	item, found, err := kv.DecodeItem(a.Value)
	if err != nil {
		return notKV(err)
	}
	h := w.Header()
	setAnswer(h, a)
	if !found {
		return &engine.Error{Code: pb.CodeNotFound, Message: "no key " + quote(r.key) + " in group " + quote(r.group)}
	}
	h.Set(headerRevision, strconv.FormatUint(item.Revision, 10))
	if item.Expires != 0 {
		h.Set(headerExpires, time.Unix(0, item.Expires).UTC().Format(time.RFC3339Nano))
	}
	return writeBytes(w, r, item.Value)
}

// listItem is one key in a list. Values are in base64, because JSON can hold only UTF-8.
// Keys are in base64 only if they are not valid UTF-8.
type listItem struct {
	Key       string  `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
	Value     *string `json:"value,omitempty"`
	Revision  uint64  `json:"revision"`
	Expires   string  `json:"expires,omitempty"`
}

type keyList struct {
	Items []listItem `json:"items"`
	More  bool       `json:"more"`
}

func (s *Server) listKeys(w http.ResponseWriter, r *request) error {
	switch watch, err := r.flag("watch"); {
	case err != nil:
		return err
	case watch:
		return s.watchKeys(w, r)
	case r.query.Has("from"):
		return engine.ErrInvalid.Because("?from needs ?watch; a list continues with ?after=KEY")
	}
	limit, _, badLimit := r.number("limit")
	keysOnly, badKeysOnly := r.flag("keys_only")
	if err := cmp.Or(badLimit, badKeysOnly); err != nil {
		return err
	}
	l := kv.List{Prefix: r.query.Get("prefix"), After: r.query.Get("after"), Limit: int(min(limit, kv.MaxListItems)), KeysOnly: keysOnly}
	a, err := s.keyQuery(r, kv.ListQuery(l))
	if err != nil {
		return err
	}
	items, more, err := kv.DecodeList(a.Value)
	if err != nil {
		return notKV(err)
	}
	out := keyList{Items: make([]listItem, len(items)), More: more}
	for i, it := range items {
		out.Items[i] = listItemOf(it, keysOnly)
	}
	setAnswer(w.Header(), a)
	writeJSON(w, http.StatusOK, out)
	return nil
}

func listItemOf(it kv.Item, keysOnly bool) listItem {
	l := listItem{Key: it.Key, Revision: it.Revision}
	if !utf8.ValidString(it.Key) {
		l.Key, l.KeyBase64 = "", base64.StdEncoding.EncodeToString([]byte(it.Key))
	}
	if !keysOnly {
		l.Value = new(base64.StdEncoding.EncodeToString(it.Value))
	}
	if it.Expires != 0 {
		l.Expires = time.Unix(0, it.Expires).UTC().Format(time.RFC3339Nano)
	}
	return l
}

// keyQuery runs a query of the key-value machine. If the request has ?index=N, it first
// waits for a change (see waitForChange).
func (s *Server) keyQuery(r *request, q []byte) (service.Answer, error) {
	if err := kv.CheckQuery(q); err != nil {
		return service.Answer{}, engine.ErrInvalid.Because("%s", err)
	}
	if err := s.waitForChange(r, q); err != nil {
		return service.Answer{}, err
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return service.Answer{}, err
	}
	defer cancel()
	if err := s.requireKV(ctx, r.group); err != nil {
		return service.Answer{}, err
	}
	return s.queryHTTP(ctx, r, q)
}

// requireKV keeps commands of the key-value machine from another machine, which would misinterpret their bytes.
func (s *Server) requireKV(ctx context.Context, group string) error {
	machine, err := s.machineOf(ctx, group)
	if err != nil {
		return err
	}
	if machine.name != "" && machine.name != kv.Name {
		return engine.ErrInvalid.Because("group %s runs the machine %s, not the key-value machine: use propose and query", quote(group), quote(machine.name))
	}
	return nil
}
