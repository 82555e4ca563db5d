package limits

import (
	"encoding/json"
	"net/http"
)

var followCases = map[string]limitCase{
	"commands that a replica keeps for tails": {agent: func(r *row, a *agent) {
		tryKept(r, a, "/v1/groups/kv/tail?from=1")
	}},
	"how far a running tail can fall behind": {agent: func(r *row, a *agent) {
		// So many commands, at most, are on their way to a client that does not read.
		buffered := r.n/megabyte + 4
		behind := func(commands int) error {
			first, err := a.begin("PUT", keys+"/k", nil)
			r.works("put", errorOf(bodyOf(first, err)))
			tail, err := a.apart().begin("GET", "/v1/groups/kv/tail?from="+first.Header.Get("Diarchy-Index"), nil)
			r.works("the tail", err)
			r.works("its first line", json.NewDecoder(tail.Body).Decode(new(struct{})))
			overwrite(r, a, commands)
			return readLines(tail, commands)
		}
		r.works("at the limit", behind(r.n/megabyte-1))
		r.refused("past the limit", behind(r.n/megabyte+1+buffered))
		r.refused("far past the limit", behind(5*r.n/megabyte))
	}},
	"changes that a replica keeps for watches": {agent: func(r *row, a *agent) {
		answer, err := a.begin("GET", keys+"?watch&prefix=k", nil)
		r.works("the watch", err)
		var first struct{ Position string }
		r.works("its position", json.NewDecoder(answer.Body).Decode(&first))
		answer.Body.Close()
		tryKept(r, a, keys+"?watch&prefix=k&from="+first.Position)
	}},
}

// tryKept follows a group from the same place, after more and more writes.
func tryKept(r *row, a *agent, path string) {
	follow := func() error {
		answer, err := a.begin("GET", path, nil)
		if err != nil {
			return err
		}
		return readLines(answer, 1)
	}
	overwrite(r, a, r.n/megabyte)
	r.works("at the limit", follow())
	overwrite(r, a, 1)
	r.refused("past the limit", follow())
	overwrite(r, a, 10*r.n/megabyte)
	r.flood("far past the limit", 100, follow)
}

// overwrite writes a megabyte n times.
func overwrite(r *row, a *agent, n int) {
	for range n {
		r.works("put", a.put("k", zeros[:megabyte]))
	}
}

// readLines reads n lines of a tail or a watch, or up to its error.
func readLines(answer *http.Response, n int) error {
	defer answer.Body.Close()
	for lines := json.NewDecoder(answer.Body); n > 0; n-- {
		var line struct {
			Error *struct{ Code, Message string }
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		if line.Error != nil {
			return failure(line.Error.Code, line.Error.Message)
		}
	}
	return nil
}
