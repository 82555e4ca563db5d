package clients

import (
	"strings"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
)

const checkEvents = "no event is missed"

// events follows the events of the registers.
func (f *follower) events() error {
	if f.seen == (client.Token{}) {
		f.position = ""
	}
	f.begin("events of %s* after %q", watchedPrefix, f.position)
	for e, err := range f.group.Events(f.life, watchedPrefix, client.EventOptions{Prefix: true, After: f.position, Progress: true}) {
		if err != nil {
			return err
		}
		to, _ := service.ParseEventPosition(e.Position)
		if f.position != "" {
			from, _ := service.ParseEventPosition(f.position)
			f.judge.followed(f.call, from, to, e)
		}
		f.position = e.Position
		if f.see(client.Token{History: to.History, Number: to.Number}); !f.consume(f.mix.pause / 4) {
			break
		}
	}
	return nil
}

// followed judges an event that takes a follower from one position to another. It must be the only one
// between them. No register expires, so no tick has an event for one.
func (j *judge) followed(c *call, from, to service.EventPosition, got client.TopicEvent) {
	if to.History != from.History || to.Compare(from) < 0 {
		j.fail(c, checkEvents, "has gone from %s to %s", from, to)
		return
	}
	var between []string
	for _, e := range j.l.From(from.History, from.Number) {
		if e.Number > to.Number {
			break
		}
		for i, o := range e.Result().Out {
			at := service.EventPosition{Number: e.Number, Count: uint32(i + 1)}
			if strings.HasPrefix(o.Topic, watchedPrefix) && at.Compare(from) > 0 && at.Compare(to) <= 0 {
				between = append(between, o.Topic)
			}
		}
	}
	if strings.Join(between, " ") != got.Topic {
		j.fail(c, checkEvents, "has gone from %s to %s with the event %q, but between them are %q", from, to, got.Topic, between)
	}
}
