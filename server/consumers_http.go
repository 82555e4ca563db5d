package server

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	consumersRoute = "/v1/groups/{group}/consumers"
	consumerRoute  = consumersRoute + "/{consumer}"
	fetchRoute     = consumerRoute + "/fetch"
	ackRoute       = consumerRoute + "/ack"
	skipRoute      = consumerRoute + "/skip"
	releaseRoute   = consumerRoute + "/release"
	resumeRoute    = consumerRoute + "/resume"

	headerDropped = "Diarchy-Dropped"
)

type consumerList struct {
	Consumers []service.ConsumerStatus `json:"consumers"`
}

func (s *Server) getConsumers(w http.ResponseWriter, r *request) error {
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) {
		list, err := s.svc.ListConsumers(ctx, r.group)
		return consumerList{orEmpty(list)}, err
	})
}

// checkNoArguments refuses a body that would be ignored. Many HTTP libraries send {} for none.
func checkNoArguments(r *request) error {
	if r.ContentLength > int64(len("{}\n")) {
		return engine.ErrInvalid.Because("this route takes its arguments as query parameters, not in the body; nothing was done")
	}
	return nil
}

// onConsumer returns the handler of a route that changes a consumer. The route admits only the parameters of its change.
func (s *Server) onConsumer(op service.ConsumerOp) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		turn, _, badTurn := r.number("turn")
		if err := cmp.Or(badTurn, checkNoArguments(r)); err != nil {
			return err
		}
		c, event := service.ConsumerChange{Op: op, Consumer: r.consumer, Turn: turn}, r.query.Get("through")
		switch op {
		case service.ConsumerCreate:
			if r.query.Has("topic") && r.query.Has("prefix") {
				return engine.ErrInvalid.Because("expected ?topic=TOPIC or ?prefix=BEGINNING, not both")
			}
			c.Topic, c.Prefix = r.query.Get("topic")+r.query.Get("prefix"), r.query.Has("prefix")
			r.audited = &pb.CreateConsumerRequest{Topic: c.Topic, Prefix: c.Prefix}
		case service.ConsumerSkip:
			r.audited = &pb.SkipEventsRequest{Through: event}
		case service.ConsumerResume:
			event = r.query.Get("last_event")
			r.audited = &pb.ResumeConsumerRequest{LastEvent: event}
		}
		ctx, cancel, err := s.context(r)
		if err != nil {
			return err
		}
		defer cancel()
		var dropped int
		if op == service.ConsumerSkip {
			dropped, err = s.skipEvents(ctx, r.group, r.consumer, event)
		} else {
			err = s.changeConsumer(ctx, r.group, c, event)
		}
		if err != nil {
			return err
		}
		if op == service.ConsumerSkip {
			w.Header().Set(headerDropped, strconv.Itoa(dropped))
		}
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
}

type eventBatch struct {
	Turn   uint64          `json:"turn"`
	Last   service.EventID `json:"last,omitzero"`
	Events []consumedEvent `json:"events"`
}

type consumedEvent struct {
	ID          service.EventID `json:"id"`
	Topic       *string         `json:"topic,omitempty"`
	TopicBase64 []byte          `json:"topic_base64,omitempty"`
	JSON        json.RawMessage `json:"json,omitempty"`
	Data        []byte          `json:"data,omitempty"`
	Oversized   bool            `json:"oversized,omitempty"`
	Time        time.Time       `json:"time"`
}

func consumedEventOf(e service.DeliveredEvent) consumedEvent {
	line := eventLineOf(service.Event{Topic: e.Topic, Data: e.Data})
	return consumedEvent{ID: e.ID, Topic: line.Topic, TopicBase64: line.TopicBase64, JSON: line.JSON, Data: e.Data, Oversized: e.Oversized, Time: e.Time.UTC()}
}

func (s *Server) postFetch(w http.ResponseWriter, r *request) error {
	after, badAfter := service.ParseEventID(r.query.Get("after"))
	turn, _, badTurn := r.number("turn")
	maxEvents, _, badEvents := r.number("max_events")
	maxBytes, _, badBytes := r.number("max_bytes")
	wait, badWait := r.duration("wait")
	lease, badLease := r.duration("lease")
	leaseOnly, badLeaseOnly := r.flag("lease_only")
	if err := cmp.Or(badAfter, badTurn, badEvents, badBytes, badWait, badLease, badLeaseOnly, checkNoArguments(r)); err != nil {
		return err
	}
	d, err := s.fetchEvents(r.Context(), r.group, service.Fetch{
		Consumer: r.consumer, Process: r.query.Get("process"), Turn: turn, After: after, LeaseOnly: leaseOnly,
		Lease: lease, Wait: wait, MaxBytes: batchLimit(maxBytes), MaxEvents: batchLimit(maxEvents),
	})
	if err != nil {
		return err
	}
	batch := eventBatch{Turn: d.Turn, Events: each(d.Events, consumedEventOf)}
	if n := len(d.Events); n > 0 {
		batch.Last = d.Events[n-1].ID
	}
	writeJSON(w, http.StatusOK, batch)
	return nil
}
