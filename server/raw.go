package server

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (s *Server) postPropose(w http.ResponseWriter, r *request) error {
	command, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	wait, err := r.duration("wait")
	if err != nil {
		return err
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	rec, err := s.proposeHTTP(ctx, r, command)
	if err != nil {
		return err
	}
	if rec.Later() && r.Header.Get(headerSession) != "" {
		setReceipt(w.Header(), rec)
		return s.answerLater(w, r, rec.Token, wait, writeCall)
	}
	return writeReceipt(w, r, rec)
}

func writeReceipt(w http.ResponseWriter, r *request, rec service.Receipt) error {
	setReceipt(w.Header(), rec)
	if rec.Err != "" {
		return refused(rec)
	}
	return writeBytes(w, r, rec.Value)
}

func (s *Server) postQuery(w http.ResponseWriter, r *request) error {
	q, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	a, err := s.queryHTTP(ctx, r, q)
	if err != nil {
		return err
	}
	setAnswer(w.Header(), a)
	return writeBytes(w, r, a.Value)
}

func (s *Server) putSession(w http.ResponseWriter, r *request) error {
	id, badID := parseSession(r.session)
	ordered, badOrdered := r.flag("ordered")
	ttl, badTTL := r.duration("ttl")
	if err := cmp.Or(badID, badOrdered, badTTL); err != nil {
		return err
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	if err := s.openSession(ctx, r.who, r.group, id, ordered, ttl); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// onSession returns the handler of a route that does something to the session in its path, and has no result.
func (s *Server) onSession(do func(context.Context, sender, string, service.SessionID) error) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		id, err := parseSession(r.session)
		if err != nil {
			return err
		}
		ctx, cancel, err := s.context(r)
		if err != nil {
			return err
		}
		defer cancel()
		if err := do(ctx, r.who, r.group, id); err != nil {
			return err
		}
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
}

func (s *Server) proposeHTTP(ctx context.Context, r *request, command []byte) (service.Receipt, error) {
	session, badSession := sessionOf(r.Header)
	noForward, badForward := r.flag("no_forward")
	if err := cmp.Or(badSession, badForward); err != nil {
		return service.Receipt{}, err
	}
	session.Owner = r.who.owner
	if err := s.checkData(ctx, r.who, writer, r.group, command); err != nil {
		return service.Receipt{}, err
	}
	key, err := s.keyFromHeader(r.Context(), r.Header, r.who.owner)
	if err != nil {
		return service.Receipt{}, err
	}
	rec, err := s.propose(ctx, r.group, service.Command{Data: command, Session: session, Key: key, NoForward: noForward})
	if key.Name != "" {
		confirmKey(r.out.Header(), rec)
	}
	return rec, err
}

func (s *Server) queryHTTP(ctx context.Context, r *request, q []byte) (service.Answer, error) {
	level, badLevel := service.ParseConsistency(r.query.Get("consistency"))
	noForward, badForward := r.flag("no_forward")
	after, badToken := tokenFrom(r.Header)
	if err := cmp.Or(badLevel, badForward, badToken); err != nil {
		return service.Answer{}, err
	}
	if err := s.checkData(ctx, r.who, reader, r.group, q); err != nil {
		return service.Answer{}, err
	}
	q, err := r.who.boundQuery(ctx, s, r.group, q)
	if err != nil {
		return service.Answer{}, err
	}
	return s.query(ctx, r.group, service.ReadQuery{Data: q, Consistency: level, After: after, NoForward: noForward})
}

// context returns a context with the request's ?timeout, or else the server's
// RequestTimeout.
func (s *Server) context(r *request) (context.Context, context.CancelFunc, error) {
	d, err := r.duration("timeout")
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.timeoutFor(d))
	return ctx, cancel, nil
}

// readBody reads a command or query. It allocates memory for a large body only as the bytes
// arrive, because the Content-Length header may be wrong, and only after the budget has admitted it.
func (s *Server) readBody(w http.ResponseWriter, r *request) ([]byte, error) {
	most := s.bodyBytesMax(r.group)
	if r.ContentLength > int64(most) {
		return nil, s.tooLarge(fmt.Sprintf("%d bytes are", r.ContentLength), most)
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return nil, err
	}
	defer cancel()
	metered := &meteredBody{ReadCloser: r.Body, ctx: ctx, tab: tabOf(ctx), out: r.out, limit: most, group: r.group}
	metered.meterWhole(r.Request, func(n int) int { return n })
	body := http.MaxBytesReader(w, metered, int64(most))
	b, err := readAnnounced(body, r.ContentLength)
	var tooLong *http.MaxBytesError
	switch {
	case err == nil:
		metered.tab.request.Keep(len(b), r.group)
		return b, nil
	case metered.refusal != nil:
		return nil, metered.refusal
	case errors.As(err, &tooLong):
		return nil, s.tooLarge("the body is", most)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, engine.ErrDeadline.Because("the request body did not arrive in time; nothing was done")
	}
	return nil, engine.ErrInvalid.Because("the request body is incomplete: %s; nothing was done", err)
}

// readAnnounced reads so many bytes, or all if that is negative. It believes a large number once an eighth of the bytes
// has arrived. io.ReadAll would leave more garbage than the body is long.
func readAnnounced(r io.Reader, n int64) (b []byte, err error) {
	if n < 0 {
		return io.ReadAll(r)
	}
	var head []byte
	if n > 64<<10 {
		if head, err = readAnnounced(r, n/8); err != nil {
			return nil, err
		}
	}
	b = make([]byte, n)
	_, err = io.ReadFull(r, b[copy(b, head):])
	return b, err
}

// number parses ?name=N.
func (r *request) number(name string) (n uint64, given bool, err error) {
	v := r.query.Get(name)
	if !r.query.Has(name) {
		return 0, false, nil
	}
	n, err = strconv.ParseUint(v, 10, 64)
	if err != nil {
		return 0, false, engine.ErrInvalid.Because("?%s=%s: expected a number", name, quote(v))
	}
	return n, true, nil
}

func headerNumber(h http.Header, name string) (uint64, error) {
	v := h.Get(name)
	if v == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(v, 10, 64)
	if err != nil {
		return 0, engine.ErrInvalid.Because("header %s: %s: expected a number", name, quote(v))
	}
	return n, nil
}

func parseSession(v string) (service.SessionID, error) {
	var id service.SessionID
	if len(v) != hex.EncodedLen(len(id)) {
		return id, engine.ErrInvalid.Because("session %s: expected 32 hexadecimal digits (128 random bits)", quote(v))
	}
	if _, err := hex.Decode(id[:], []byte(v)); err != nil || id == (service.SessionID{}) {
		return id, engine.ErrInvalid.Because("session %s: expected 32 hexadecimal digits (128 random bits, not all zero)", quote(v))
	}
	return id, nil
}

// sessionOf reads a command's session and sequence number from the headers.
func sessionOf(h http.Header) (service.Session, error) {
	v := h.Get(headerSession)
	if v == "" {
		if h.Get(headerSeq) != "" {
			return service.Session{}, engine.ErrInvalid.Because("header %s needs %s", headerSeq, headerSession)
		}
		return service.Session{}, nil
	}
	id, err := parseSession(v)
	if err != nil {
		return service.Session{}, err
	}
	seq, err := headerNumber(h, headerSeq)
	if err != nil {
		return service.Session{}, err
	}
	if seq == 0 {
		return service.Session{}, engine.ErrInvalid.Because("header %s needs %s, the command's number in the session from 1", headerSession, headerSeq)
	}
	acked, err := headerNumber(h, headerAcked)
	return service.Session{ID: id, Seq: seq, AckedBelow: acked}, err
}

// tokenFrom reads a consistency token from the headers. A client that wants to read its own
// writes sends back the headers of the write's response.
func tokenFrom(h http.Header) (service.Token, error) {
	var t service.Token
	var err error
	if t.Number, err = headerNumber(h, headerIndex); err != nil {
		return t, err
	}
	if v := h.Get(headerHistory); v != "" {
		if t.History, err = engine.ParseUUID(v); err != nil {
			return t, engine.ErrInvalid.Because("header %s: %s", headerHistory, err)
		}
	}
	if t.Number != 0 && t.History == (engine.UUID{}) {
		return t, engine.ErrInvalid.Because("header %s needs %s: send both as you received them, or neither", headerIndex, headerHistory)
	}
	return t, nil
}

// setToken writes the headers that tokenFrom reads.
func setToken(h http.Header, t service.Token) {
	h.Set(headerIndex, strconv.FormatUint(t.Number, 10))
	h.Set(headerHistory, t.History.String())
}

func setReceipt(h http.Header, rec service.Receipt) {
	setToken(h, rec.Token)
	if rec.Duplicate {
		h.Set(headerRepeated, "true")
	}
}

func setAnswer(h http.Header, a service.Answer) {
	setToken(h, a.Token)
	if a.Age != 0 {
		h.Set(headerAge, a.Age.String())
	}
}

// writeBytes writes a user's value unchanged. The header nosniff keeps browsers from
// interpreting the value as a web page of this server.
func writeBytes(w http.ResponseWriter, r *request, b []byte) error {
	h := w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Length", strconv.Itoa(len(b)))
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return nil
	}
	_, err := w.Write(b)
	return err
}

// serveJSON answers with the result of ask, which has the request's time limit.
func (s *Server) serveJSON(w http.ResponseWriter, r *request, ask func(context.Context) (any, error)) error {
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	v, err := ask(ctx)
	if err == nil {
		writeJSON(w, http.StatusOK, v)
	}
	return err
}
