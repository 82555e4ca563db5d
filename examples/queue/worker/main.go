// Worker takes the jobs of a queue. A job's body is a duration, such as "2s", and the work is to sleep
// for so long. Any other body fails. When its session ends, it exits: let a supervisor start it again.
//
//	go run ./examples/queue/worker 127.0.0.1:7960 queue-vsr
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/examples/queue/jobs"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: worker ADDRESS GROUP")
	}
	c, err := client.New(client.Config{Addresses: os.Args[1:2]})
	if err != nil {
		log.Fatal(err)
	}
	// If this process dies, its session ends within 5 s, and the queue releases its job.
	s, err := c.Group(os.Args[2]).OpenSession(client.SessionOptions{Timeout: 5 * time.Second})
	for err == nil {
		err = workOnce(context.Background(), s)
	}
	log.Fatal(err)
}

func workOnce(ctx context.Context, s *client.Session) error {
	j, err := send(ctx, s, jobs.Command{Take: &struct{}{}}) // waits for a job
	if err != nil {
		return err
	}
	fmt.Printf("job %d, attempt %d: %q\n", j.ID, j.Attempt, j.Body)
	report := &jobs.Report{ID: j.ID, Attempt: j.Attempt}
	outcome := jobs.Command{Done: report}
	if d, err := time.ParseDuration(j.Body); err != nil {
		outcome, report.Reason = jobs.Command{Fail: report}, "not a duration"
	} else {
		time.Sleep(d)
	}
	if _, err = send(ctx, s, outcome); errors.Is(err, client.ErrRefused) { // too late
		log.Print(err)
		return nil
	}
	return err
}

func send(ctx context.Context, s *client.Session, c jobs.Command) (j jobs.Job, err error) {
	command, _ := json.Marshal(c) // never fails for this type
	res, err := s.Propose(ctx, command)
	if err == nil {
		err = json.Unmarshal(res.Value, &j)
	}
	return j, err
}
