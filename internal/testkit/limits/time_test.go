package limits

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

const whyTime = "only a bubble can wait exactly, and for minutes"

var timeCases = map[string]limitCase{
	"a request": {why: whyTime, bubble: func(r *row) {
		p, cluster := startPort(r, server.Config{})
		r.works("a put", errorOf(p.http("PUT", portKeys+"/k", nil)))
		tryPauses(r, func(pause time.Duration) error {
			release := sync.OnceFunc(cluster.Hang())
			defer release()
			answered := make(chan error, 1)
			go func() { answered <- errorOf(p.http("PUT", portKeys+"/k", nil)) }()
			time.Sleep(pause)
			release()
			return <-answered
		})
	}},
	"the longest `?timeout` or `?wait`": {why: whyTime, bubble: func(r *row) {
		p, cluster := startPort(r, server.Config{})
		lasts := func(method, path string) {
			for _, asked := range []time.Duration{r.duration(), r.duration() + time.Second, 1000 * r.duration()} {
				began := time.Now()
				_, _ = p.http(method, path+asked.String(), nil)
				r.within(path+asked.String(), int(time.Since(began)), r.n-int(time.Second), r.n)
			}
		}
		r.works("a put", errorOf(p.http("PUT", portKeys+"/k", nil)))
		lasts("GET", portKeys+"/k?index=1&wait=")
		defer cluster.Hang()()
		lasts("PUT", portKeys+"/k?timeout=")
	}},
	"the arrival of the headers": {why: whyTime, bubble: func(r *row) {
		p, _ := startPort(r, server.Config{})
		tryPauses(r, func(pause time.Duration) error { return pauseIn(p.connect(), head("GET", portKeys), pause, "\r\n") })
	}},
	"a pause in a request's body": {why: whyTime, bubble: func(r *row) {
		p, _ := startPort(r, server.Config{})
		tryPauses(r, func(pause time.Duration) error {
			return pauseIn(p.connect(), head("PUT", portKeys+"/k")+"Content-Length: 2\r\n\r\na", pause, "b")
		})
	}},
	"a pause in reading an answer": {why: whyTime, bubble: func(r *row) {
		p, _ := startPort(r, server.Config{})
		r.works("a put", errorOf(p.http("PUT", portKeys+"/k", zeros[:megabyte])))
		tryPauses(r, func(pause time.Duration) error {
			answer, err := p.connect().ask(head("GET", portKeys+"/k") + "\r\n")
			r.works("the headers", err)
			time.Sleep(pause)
			return errorOf(bodyOf(answer, nil))
		})
	}},
	"an idle HTTP connection": {why: whyTime, bubble: func(r *row) {
		p, _ := startPort(r, server.Config{})
		tryPauses(r, func(pause time.Duration) error {
			c, request := p.connect(), head("GET", portKeys)+"\r\n"
			r.works("the first request", errorOf(bodyOf(c.ask(request))))
			return pauseIn(c, "", pause, request)
		})
	}},
	"silence on the Go client's stream": {why: whyTime, bubble: func(r *row) {
		p, _ := startPort(r, server.Config{})
		tryPauses(r, func(pause time.Duration) error {
			s, err := p.stream()
			r.works("open the stream", err)
			time.Sleep(pause)
			if err := s.Send(commands(servertest.GroupName, 1, nil)); err != nil {
				return err
			}
			return s.await(1)
		})
	}},
	"the profile in a debug bundle": {agent: func(r *row, a *agent) {
		path := func(n int) string { return fmt.Sprint("/v1/debug?seconds=", int(time.Duration(n).Seconds())) }
		r.refused("past the limit", errorOf(a.http("GET", path(r.n+int(time.Second)), nil)))
		r.refused("far past the limit", errorOf(a.http("GET", path(1000*r.n), nil)))
		ctx, cancel := context.WithTimeout(r.Context(), time.Second) // a refusal would come at once
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, "GET", "http://"+a.addr+path(r.n), nil)
		r.works("the request", err)
		if _, err := bodyOf(answerOf(a.Do(request))); !errors.Is(err, context.DeadlineExceeded) {
			r.Errorf("at the limit: %s", describe(err))
		}
	}},
}

// tryPauses tries a pause just within the limit, just past it, and far past it. A row without an error
// code expects an error without one.
func tryPauses(r *row, try func(pause time.Duration) error) {
	const margin = 600 * time.Millisecond // a request's timeout leaves some time to answer
	r.works("at the limit", try(r.duration()-margin))
	r.refused("past the limit", try(r.duration()+time.Millisecond))
	r.refused("far past the limit", try(100*r.duration()))
}

// pauseIn sends a request with a pause in it.
func pauseIn(c *conn, before string, pause time.Duration, after string) error {
	if _, err := io.WriteString(c, before); err != nil {
		return err
	}
	time.Sleep(pause)
	return errorOf(bodyOf(c.ask(after)))
}
