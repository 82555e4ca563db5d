package server

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// The OpenAPI description is put together from what the server works with. Paths, methods, the names of
// parameters and the rights come from the route table, errors from clientpb.Table, and schemas from the
// Go types (openapi_schemas.go). openapi_routes.go adds what only a person can tell.

const openAPIPath = "/v1/openapi.json"

// An object is a JSON object of the description.
type object = map[string]any

// An operation describes one route.
type operation struct {
	// Generated clients make a method of id, and a class of tag. So neither may change.
	tag, id       string
	summary, more string
	// params replaces entries of the table "parameters" for this route.
	params map[string]parameter
	// sends and gets name the headers of the request and of a successful answer.
	sends, gets []string
	body        content
	// answers has the statuses of success, with their bodies.
	answers map[int]answer
	// errors are the codes that a caller of this route should expect. Any other is possible too.
	errors []string
}

// content has, for each media type, a schema or a value of the Go type that is encoded.
type content map[string]any

type answer struct {
	about string
	content
}

// A parameter is a part of the path or the query, or a header.
type parameter struct {
	schema object
	about  string
}

func (s *Server) getOpenAPI(w http.ResponseWriter, _ *request) error {
	writeJSON(w, http.StatusOK, describe(s.routes, s.cfg.Version))
	return nil
}

// describe returns the OpenAPI document for some routes.
func describe(routes []route, version string) object {
	types, paths := schemas{}, map[string]object{}
	for _, rt := range routes {
		path := strings.Replace(rt.path, "...}", "}", 1)
		if paths[path] == nil {
			paths[path] = object{}
		}
		op := operations[rt.method+" "+rt.path]
		paths[path][strings.ToLower(rt.method)] = op.describe(rt, types)
	}
	return object{
		"openapi": "3.1.0",
		"info":    object{"title": "Diarchy", "version": cmp.Or(version, "unknown"), "description": aboutAPI + errorTable()},
		"servers": []object{{"url": "/", "description": "The node that has served this description. Any other node of its cluster will do."}},
		"tags":    tags,
		"paths":   paths,
		// The empty object is for nodes without tokens, and for clients with a certificate.
		"security": []object{{"bearer": []string{}}, {"token": []string{}}, {}},
		"components": object{
			"schemas": types.byName(),
			"securitySchemes": object{
				"bearer": object{"type": "http", "scheme": "bearer", "description": "A token of the node's configuration, or of `diarchy access`."},
				"token":  object{"type": "apiKey", "in": "header", "name": "X-Diarchy-Token", "description": "The same token, if a proxy needs `Authorization` for itself."},
			},
		},
	}
}

var rightWords = map[permission]string{anyone: "none", reader: "read", writer: "write", admin: "admin"}

// right names the least right that meets the need.
func (n need) right() string {
	if n == toConsume {
		return "consume"
	}
	if n.about == groupHistory {
		return "history"
	}
	return rightWords[n.permission]
}

func (op *operation) describe(rt route, types schemas) object {
	o := object{
		"tags": []string{op.tag}, "operationId": op.id, "summary": op.summary,
		"description": strings.TrimSpace(op.more + "\n\nRight: " + rt.need.right() + "."),
		"parameters":  op.parameters(rt), "responses": op.responses(rt, types),
	}
	if op.body != nil {
		o["requestBody"] = object{"required": true, "content": op.body.describe(types)}
	}
	if rt.need == public {
		o["security"] = []object{}
	}
	return o
}

var pathVariable = regexp.MustCompile(`\{(\w+)`)

func (op *operation) parameters(rt route) []object {
	list := []object{}
	add := func(in, name string, p parameter) {
		list = append(list, object{"in": in, "name": name, "required": in == "path", "description": p.about, "schema": p.schema})
	}
	for _, v := range pathVariable.FindAllStringSubmatch(rt.path, -1) {
		add("path", v[1], parameters["{"+v[1]+"}"])
	}
	for name := range strings.FieldsSeq(rt.params) {
		p, own := op.params[name]
		if !own {
			p = parameters[name]
		}
		add("query", name, p)
	}
	for _, name := range op.sends {
		add("header", name, requestHeaders[name])
	}
	if strings.HasPrefix(rt.path, "/v1/") {
		add("header", pb.ClusterHeader, requestHeaders[pb.ClusterHeader])
	}
	return list
}

func (op *operation) responses(rt route, types schemas) object {
	all := object{}
	add := func(status string, a answer, headers []string) {
		r := object{"description": a.about}
		if a.content != nil {
			r["content"] = a.content.describe(types)
		}
		if len(headers) > 0 {
			described := object{}
			for _, name := range headers {
				described[name] = object{"description": answerHeaders[name].about, "schema": answerHeaders[name].schema}
			}
			r["headers"] = described
		}
		all[status] = r
	}
	for status, a := range op.answers {
		add(strconv.Itoa(status), a, op.gets)
	}
	failed := asJSON(errorBody{})
	add("default", answer{"An error. `code` says which, and `happened` whether the request took effect.", failed}, []string{"Retry-After"})
	meanings := map[int][]string{}
	codes := op.errors
	if rt.need != public && strings.HasPrefix(rt.path, "/v1/") {
		codes = append([]string{pb.CodeUnauthenticated, pb.CodeDenied}, codes...)
	}
	for _, code := range codes {
		row := pb.RowOf(code)
		meanings[row.HTTP] = append(meanings[row.HTTP], "`"+code+"`: "+row.Meaning)
	}
	for _, status := range slices.Sorted(maps.Keys(meanings)) {
		headers := append([]string{"Retry-After"}, op.gets...)
		if status == pb.RowOf(pb.CodeWaiting).HTTP {
			headers = append(headers, "Location")
		}
		add(strconv.Itoa(status), answer{strings.Join(meanings[status], "\n\n"), failed}, headers)
	}
	return all
}

func (c content) describe(types schemas) object {
	o := object{}
	for media, v := range c {
		o[media] = object{"schema": types.of(v)}
	}
	return o
}

// errorTable lists the errors that a node can send, in Markdown.
func errorTable() string {
	table := "\n\n| Error | Status | Happened | Meaning |\n|---|---|---|---|\n"
	for _, row := range pb.Table {
		if row.Code != pb.CodeUnavailable && row.Code != pb.CodeClosed { // these come from the Go client itself
			table += fmt.Sprintf("| `%s` | %d | %s | %s |\n", row.Code, row.HTTP, row.Happened.Word(), row.Meaning)
		}
	}
	return table
}
