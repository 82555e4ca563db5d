package suite

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/endurance"
)

const (
	// One write in readEvery is read back. It shares no factor with the number of services or groups.
	readEvery = 7
	// requestTimeout is the default in Python and TypeScript.
	requestTimeout = 10 * time.Second
	// A success that takes longer than slowRequest is logged, so that a pause can be traced to its cause.
	slowRequest = 3 * time.Second
)

// A user is a process with one client.
type user struct {
	*driver
	name string
}

// traffic has two users in each language. They know only the first servers' addresses, and are never restarted.
type traffic struct {
	*chronicle
	// Services send all the time. Jobs send only between events, so no request tells them of a change.
	services, jobs []user
	// small has the small groups. It changes only while the traffic is paused.
	small    []string
	lastKey  atomic.Int64
	inSpike  atomic.Bool
	violated func(string)
	// pause stops the services, and waits for their requests.
	pause func()
}

func (y *year) startUser(language, role, tokenFile string) user {
	s := settings{Addresses: y.addresses(), CA: y.dir + "/client/ca.pem", Token: strings.TrimSpace(y.read(tokenFile))}
	return user{startDriver(y.t, y.programs.drivers[language], s), language + " " + role}
}

func (y *year) startTraffic() {
	t := y.t // that of the whole year
	tr := &traffic{chronicle: y.chronicle, violated: func(v string) { y.log.Print("VIOLATION: ", v); t.Fail() }}
	for _, language := range slices.Sorted(maps.Keys(y.programs.drivers)) {
		tr.services = append(tr.services, y.startUser(language, "service", "shop.token"))
		tr.jobs = append(tr.jobs, y.startUser(language, "job", "shop.token"))
	}
	for _, u := range tr.users() {
		u.do(request{Op: "get", Key: "none"}) // the start of a process is no pause
	}
	y.traffic = tr
	tr.resume()
	t.Cleanup(func() { tr.pause() })
	tr.runJobs(y.groups())
}

func (tr *traffic) users() []user { return slices.Concat(tr.services, tr.jobs) }

// resume starts the steady load. It is an open loop: no write waits for another.
func (tr *traffic) resume() {
	var requests sync.WaitGroup
	load := func(groups []string, perSecond int) (stop func()) {
		if len(groups) == 0 {
			return func() {}
		}
		return every(time.Second/time.Duration(perSecond), func(i int) {
			u, group := tr.services[i/len(groups)%len(tr.services)], groups[i%len(groups)]
			if i%readEvery == 0 {
				requests.Go(func() { tr.writeAndRead(u, group) })
			} else {
				requests.Go(func() { tr.write(u, group, 0) })
			}
		})
	}
	stopLoaded, stopSmall := load(loaded, *rate), load(tr.small, len(tr.small))
	tr.pause = func() { stopLoaded(); stopSmall(); requests.Wait() }
}

// every calls a function at an interval, until stop has returned.
func every(interval time.Duration, do func(turn int)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() {
		for turn, tick := 0, time.Tick(interval); ctx.Err() == nil; turn++ {
			do(turn)
			<-tick
		}
	})
	return func() { cancel(); loop.Wait() }
}

func (tr *traffic) runJobs(groups []string) {
	var requests sync.WaitGroup
	for _, u := range tr.jobs {
		for _, group := range groups {
			requests.Go(func() { tr.writeAndRead(u, group) })
		}
	}
	requests.Wait()
}

func isLedger(group string) bool { return strings.HasPrefix(group, "ledger-") }

// write sends a command that is not idempotent, with a new key. On a ledger it takes the given time.
func (tr *traffic) write(u user, group string, cost time.Duration) (key string, ok bool) {
	key = fmt.Sprintf("%08d", tr.lastKey.Add(1))
	r := request{Op: "add", Group: group, Key: key, Number: 1}
	if isLedger(group) {
		r = request{Op: "propose", Group: group, Value: fmt.Sprintf(`{"book":{"key":%q,"wait_ms":%d}}`, key, cost.Milliseconds())}
	}
	return key, tr.send(u, key, r).Code == ""
}

func (tr *traffic) writeAndRead(u user, group string) {
	key, ok := tr.write(u, group, 0)
	if !ok {
		return
	}
	r := request{Op: "get", Group: group, Key: key}
	if isLedger(group) {
		r = request{Op: "query", Group: group, Value: fmt.Sprintf(`{"count":{"key":%q}}`, key)}
	}
	if a := tr.send(u, "", r); a.Code == "" && a.Value != "1" {
		tr.violated(fmt.Sprintf(mark.Unsafe+"%s wrote %s to %s once, and then read %q", u.name, key, group, a.Value))
	}
}

// send makes one call, and records it. The key is that which it writes, if any.
func (tr *traffic) send(u user, key string, r request) reply {
	r.Timeout = requestTimeout.Seconds()
	begin := tr.now()
	a := u.begin(r)()
	if took := tr.now() - begin; a.Code == "" && took > slowRequest && !tr.inSpike.Load() {
		fmt.Fprintf(tr.chronicle, "slow: %s of %s to %s (%.1f s)\n", r.Op, u.name, r.Group, took.Seconds())
	}
	tr.record(func(h *endurance.History) {
		h.Requests = append(h.Requests, endurance.Request{
			Span: tr.since(begin), Client: u.name, Group: r.Group, Key: key, Code: a.Code, Happened: a.Happened, Message: a.Message,
		})
	})
	if a.ID == 0 || a.Code == "exception" { // no fault of a server excuses these
		tr.violated(fmt.Sprintf("%s: %s %s", u.name, a.Code, a.Message))
	}
	return a
}
