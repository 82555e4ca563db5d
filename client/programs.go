package client

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Programs describes the programs that were deployed for a group.
type Programs struct {
	// Machine is what the group runs; "" if there is no such group.
	Machine string `json:"machine"`
	// Programs has the oldest first.
	Programs []Program `json:"programs"`
	// Systems are those for which a native program must be built, such as linux/amd64.
	Systems []string `json:"systems"`
}

// A Program is one deployed build.
type Program struct {
	// Machine is its name for CreateGroup and Upgrade.
	Machine string   `json:"machine"`
	Systems []string `json:"systems"`
	Bytes   int64    `json:"bytes"`
	// By has first sent it, at Sent, in seconds since 1970. Key is the fingerprint of the key that has signed it last.
	By   string `json:"by"`
	Sent int64  `json:"sent"`
	Key  string `json:"key"`
	// Until is the position in the group's log at which another machine last took over from it; 0 if none has.
	Until uint64 `json:"until"`
}

// A ProgramReport says which nodes have taken a program.
type ProgramReport struct {
	Machine string `json:"machine"`
	Key     string `json:"key"`
	// Nodes have it. Absent have not answered, and fetch it when they need it.
	Nodes  []string `json:"nodes"`
	Absent []string `json:"absent,omitempty"`
	// Refused has the reasons of the nodes that cannot run it, if the group does not exist yet.
	Refused map[string]string `json:"refused,omitempty"`
}

// Programs lists the group's deployed programs. The group need not exist. Like PutProgram and GetProgram, it asks
// the node at Config.Addresses[0], and does not retry.
func (g *Group) Programs(ctx context.Context) (list Programs, err error) {
	err = g.askPrograms(ctx, "", nil, func(r io.Reader) error { return json.NewDecoder(r).Decode(&list) })
	return list, err
}

// PutProgram gives the group's nodes a bundle of package framework/programs. It changes no group: CreateGroup or
// Upgrade do that, with the report's Machine. It may be repeated.
func (g *Group) PutProgram(ctx context.Context, bundle io.Reader) (rep ProgramReport, err error) {
	err = g.askPrograms(ctx, "", io.NopCloser(bundle), func(r io.Reader) error { return json.NewDecoder(r).Decode(&rep) })
	return rep, err
}

// CopyProgram is PutProgram for a program that the group "source" has. It needs the right to administer both.
func (g *Group) CopyProgram(ctx context.Context, source, machine string) (rep ProgramReport, err error) {
	route := "/programs/" + url.PathEscape(machine) + "?source=" + url.QueryEscape(source)
	read := func(r io.Reader) error { return json.NewDecoder(r).Decode(&rep) }
	err = g.askFirst(ctx, http.MethodPut, route, Maybe, nil, read)
	return rep, err
}

// GetProgram writes a bundle to w, without checking it.
func (g *Group) GetProgram(ctx context.Context, machine string, w io.Writer) error {
	return g.askPrograms(ctx, "/"+url.PathEscape(machine), nil, func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	})
}

// Play lets a node run an export up to a command's number, a time with its zone, or "latest", and writes a backup of
// the state there to w. No group changes, and this one need not exist: it only says whose deployed programs may run.
// After an error the data in w is incomplete. Like Programs, it asks the first node, and does not retry.
func (g *Group) Play(ctx context.Context, export io.Reader, until string, w io.Writer) error {
	route := "/play?until=" + url.QueryEscape(until)
	return g.askFirst(ctx, http.MethodPost, route, No, io.NopCloser(export), func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	})
}

func (g *Group) askPrograms(ctx context.Context, rest string, body io.Reader, read func(io.Reader) error) error {
	method, lost := http.MethodGet, No
	if body != nil {
		method, lost = http.MethodPost, Maybe
	}
	return g.askFirst(ctx, method, "/programs"+rest, lost, body, read)
}

// askFirst sends a request to a route of the group.
func (g *Group) askFirst(ctx context.Context, method, route string, lost Happened, body io.Reader, read func(io.Reader) error) error {
	n, e := g.c.firstNode()
	if e == nil {
		_, e = n.reach(ctx, true)
	}
	if e != nil {
		return e
	}
	req, err := http.NewRequestWithContext(ctx, method, n.base+"/v1/groups/"+url.PathEscape(g.name)+route, body)
	if err != nil {
		return &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	res, err := n.Do(req)
	if err == nil {
		defer res.Body.Close()
		if res.StatusCode != http.StatusOK {
			return routeRefusal(res, n.addr)
		}
		err = read(res.Body)
	}
	if err != nil {
		return &Error{Code: pb.CodeUnavailable, Happened: lost, Message: fmt.Sprintf("no whole answer from %s: %v", n.addr, err), cause: contextCause(err)}
	}
	return nil
}

func routeRefusal(res *http.Response, addr string) *Error {
	e := refusedUpgrade(res, addr)
	if e.Code == pb.CodeOutcomeUnknown || e.Code == pb.CodeInternal {
		e.Happened = Maybe
	}
	return e
}
