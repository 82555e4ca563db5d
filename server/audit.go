package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/base/text/exception"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// auditRecord is one line of the audit log. It never contains a token.
type auditRecord struct {
	Time time.Time `json:"time"`
	// Who is the sender's name in the access rules. For a token from a token file, it is the
	// setting for that file, such as "client.token_file". Without a valid token it is empty.
	Who string `json:"who"`
	// From is the client's address.
	From string `json:"from"`
	// The field What has a gRPC method, or the method and path of a route.
	What    string          `json:"what"`
	Request json.RawMessage `json:"request,omitempty"`
	// Result is "done" or the error's text.
	Result string `json:"result"`
	// Refused: the server did not let the request in, because of the sender's rights, its rate limit, or its form.
	Refused bool `json:"refused,omitempty"`
	// Omitted is how many refused attempts of this sender have no record, just before this one.
	Omitted int `json:"omitted,omitempty"`
}

func (r *auditRecord) account() account { return account{r.Who, r.Refused} }

const (
	// The log has at most auditFiles files of auditBytes each, and its overflow has overflowFiles.
	auditBytes    = 8 << 20
	auditFiles    = 5
	overflowFiles = 2
	// auditQueue is how many records may wait to be written, and auditQueueEach how many of one account.
	// Refused attempts get only half of the queue. If a slow disk lets it fill up, further records go
	// to the node's log instead.
	auditQueue     = 1024
	auditQueueEach = auditQueue / 4
	// A sender's refused attempts get refusedBurst records, and then one at each refusedEvery. That
	// is slow enough for its share of the log to last (auditSpace).
	refusedBurst = 200
	refusedEvery = 30 * time.Minute

	// These limit a record's request, and its other texts. JSON may take six bytes for one of a text.
	requestBytesMax       = 16 << 10
	failedRequestBytesMax = 1 << 10
	textBytesMax          = 500
	recordBytesMax        = 32 << 10
)

// auditLog keeps a file with a record of each request that administers the cluster, or tries to. Requests
// never wait for the file: a disk that hangs must not keep an operator from moving a leader away.
//
// A caller's records cannot push others out (auditSpace). Beyond its share they go to the overflow, where
// the newest replace the oldest.
type auditLog struct {
	log        *slog.Logger
	queue      chan auditRecord
	attempts   paces[string]  // the records of refused attempts, by sender
	missing    paces[account] // the lines in the node's log for records that are missing
	overShares paces[account] // the lines in the node's log for a share that is used up

	mu     sync.Mutex
	queued map[account]int

	// Only the method "run" uses these.
	main, overflow rotatingFile
	space          *auditSpace
}

// openAuditLog opens a log whose files have up to fileBytes each.
func openAuditLog(path string, fileBytes int64, log *slog.Logger) (*auditLog, error) {
	a := &auditLog{
		log: log, queue: make(chan auditRecord, auditQueue), queued: map[account]int{},
		main:     rotatingFile{path: path, files: auditFiles, max: fileBytes},
		overflow: rotatingFile{path: path + ".overflow", files: overflowFiles, max: fileBytes},
		space:    newAuditSpace((auditFiles - 1) * (fileBytes - recordBytesMax)),
	}
	a.attempts.first = pace{every: refusedEvery, burst: refusedBurst}
	a.missing.first = pace{every: time.Second, burst: 100}
	a.overShares.first = pace{every: time.Hour, burst: 1}
	return a, a.main.open()
}

// run writes records until ctx ends, and then the records still in the queue.
func (a *auditLog) run(ctx context.Context) {
	defer a.main.close()
	defer a.overflow.close()
	for i := range auditFiles {
		a.space.load(a.main.name(i))
	}
	for ctx.Err() == nil || len(a.queue) > 0 {
		select {
		case r := <-a.queue:
			a.writeQueued(r)
		case <-ctx.Done():
		}
	}
}

// writeQueued writes a record and those that wait behind it. They share one sync, so that the log keeps
// up with callers who send many requests.
func (a *auditLog) writeQueued(first auditRecord) {
	a.write(first)
	for range len(a.queue) {
		a.write(<-a.queue)
	}
	if err := errors.Join(a.main.sync(), a.overflow.sync()); err != nil {
		a.noteMissing(&first, err)
	}
}

var errAuditSlow = errors.New("the disk is too slow")

func (a *auditLog) add(r auditRecord) {
	most := auditQueue
	if r.Refused {
		most /= 2
	}
	a.mu.Lock()
	fits := len(a.queue) < most && a.queued[r.account()] < auditQueueEach
	if fits {
		a.queued[r.account()]++
		a.queue <- r
	}
	a.mu.Unlock()
	if !fits {
		a.noteMissing(&r, errAuditSlow)
	}
}

func (a *auditLog) write(r auditRecord) {
	a.mu.Lock()
	if a.queued[r.account()]--; a.queued[r.account()] <= 0 {
		delete(a.queued, r.account())
	}
	a.mu.Unlock()
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // or the request could grow beyond its limit
	err := e.Encode(r)
	switch line := b.Bytes(); {
	case err != nil:
	case a.space.take(&r, int64(len(line))):
		err = a.main.write(line)
	case r.Refused:
		a.noteOverShare(&r, "a caller's refused attempts have used up their share of the audit log: they are only counted")
	default:
		a.noteOverShare(&r, "a caller has used up its share of the audit log: its records go to audit.log.overflow")
		err = a.overflow.write(line)
	}
	if err != nil {
		a.noteMissing(&r, err)
	}
}

func (a *auditLog) noteOverShare(r *auditRecord, message string) {
	if _, ok := a.overShares.allow(r.account(), time.Now()); ok {
		a.log.Warn(message, "who", r.Who)
	}
}

func (a *auditLog) noteMissing(r *auditRecord, err error) {
	if missed, ok := a.missing.allow(r.account(), time.Now()); ok {
		a.log.Error("a record is missing in the audit log", "err", err, "who", r.Who, "from", r.From, "what", r.What, "result", r.Result, "omitted", missed)
	}
}

// audit records a request that administers the cluster. One that has not passed the check of rights is
// a refused attempt, whatever its error is.
func (s *Server) audit(who sender, allowed bool, from, what string, request any, err error) {
	if s.auditLog == nil {
		return
	}
	now := time.Now()
	r := auditRecord{Time: now.UTC(), Who: who.who(), From: from, What: clip(what, textBytesMax), Result: "done"}
	if !allowed || reasonOf(err) == pb.CodeDenied {
		if r.Omitted, r.Refused = s.auditLog.attempts.allow(r.Who, now); !r.Refused {
			return
		}
	}
	most := requestBytesMax
	if err != nil {
		r.Result, most = clip(exception.CutError(err), textBytesMax), failedRequestBytesMax
	}
	if m, ok := request.(proto.Message); ok {
		r.Request = requestJSON(m, most)
	}
	if err != nil {
		r.hideSecrets()
	}
	s.auditLog.add(r)
}

// hideSecrets is for a request that has failed, perhaps because it has a token in place of a name.
func (r *auditRecord) hideSecrets() {
	var secrets display.Secrets
	secrets.Add(strings.ReplaceAll(r.What, "/", " ") + " " + string(r.Request))
	r.What, r.Result = clip(secrets.Hide(r.What), textBytesMax), clip(secrets.Hide(r.Result), textBytesMax)
	if r.Request = []byte(secrets.Hide(string(r.Request))); len(r.Request) > requestBytesMax || !json.Valid(r.Request) {
		r.Request = nil
	}
}

// requestJSON returns a message as JSON of up to "most" bytes, without its fields of the type bytes,
// such as data and hashes. Of a longer message it keeps the outline, so that padding does not hide which
// group or name the request was about.
func requestJSON(m proto.Message, most int) json.RawMessage {
	for _, outline := range []bool{false, true} {
		short := forAudit(m.ProtoReflect(), outline).Interface()
		if proto.Size(short) > most {
			continue
		}
		if b, err := protojson.Marshal(short); err == nil && len(b) <= most {
			return b
		}
	}
	return nil
}

// outlineTextBytes is enough for any name.
const outlineTextBytes = 64

// forAudit returns a shallow copy of a message without its fields of the type bytes. An outline has
// no lists and maps either, and only the beginnings of texts.
func forAudit(m protoreflect.Message, outline bool) protoreflect.Message {
	out := m.New()
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch many := f.IsList() || f.IsMap(); {
		case f.Kind() == protoreflect.BytesKind, outline && many:
		case outline && f.Kind() == protoreflect.StringKind:
			out.Set(f, protoreflect.ValueOfString(clip(v.String(), outlineTextBytes)))
		case !many && f.Kind() == protoreflect.MessageKind:
			out.Set(f, protoreflect.ValueOfMessage(forAudit(v.Message(), outline)))
		default:
			out.Set(f, v)
		}
		return true
	})
	return out
}

// clip shortens a text to about "most" bytes, between two characters.
func clip(s string, most int) string {
	if len(s) <= most {
		return s
	}
	for most > 0 && !utf8.RuneStart(s[most]) {
		most--
	}
	return s[:most] + "…"
}
