package server

import (
	"context"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// This file applies the access rules that name commands, queries and consumers.

// toConsume is the need of fetching and acknowledging. For a gRPC method, the gate checks the field "consumer" of its
// first message. For an HTTP route, checkRoute checks {consumer}.
var toConsume = need{writer, consumerData}

// narrowRights lists all that each narrow right allows in its groups.
var narrowRights = map[service.Right]map[need]coverage{
	service.MayCommand: {{writer, keyData}: coversSome, {reader, groupStatus}: coversAll, {writer, groupStatus}: coversAll},
	service.MayQuery:   {{reader, keyData}: coversSome, {reader, groupStatus}: coversAll},
	service.MayConsume: {toConsume: coversSome},
}

func narrowCoverageOf(r *service.AccessRule, n need, group string) coverage {
	switch {
	case n == need{reader, noData}: // every client needs these to connect
		return coversAll
	case !r.Covers(group):
		return coversNone
	case n == toConsume && r.Right == service.MayConsume && r.Keys == "":
		return coversAll
	}
	return narrowRights[r.Right][n]
}

// checkConsumer returns an error unless the sender may fetch and acknowledge events for this consumer.
func (s sender) checkConsumer(group, consumer string) error {
	limited, err := s.check(toConsume, group)
	if limited && !s.hasName(service.MayConsume, group, consumer) {
		return engine.ErrDenied.Because("access %q does not include consumer %s of group %s", s.name, quote(consumer), quote(group))
	}
	return err
}

// checkLimited checks a command (p is writer) or a query (p is reader) for which sender.check has returned "limited".
// Rules for keys decide on the key-value machine, and rules for names on any other.
func (s *Server) checkLimited(ctx context.Context, who sender, p permission, group string, data []byte) error {
	var hasNames, hasKeys bool
	for i := range who.rules {
		if r := &who.rules[i]; coverageOf(r, need{p, keyData}, group) == coversSome {
			hasNames, hasKeys = hasNames || r.IsNarrow(), hasKeys || !r.IsNarrow()
		}
	}
	if !hasNames {
		return s.checkKeys(ctx, who, group, data)
	}
	machine, err := s.machineOf(ctx, group)
	switch {
	case err != nil:
		return err
	case machine.name == kv.Name && hasKeys:
		return s.checkKeys(ctx, who, group, data)
	case machine.hasTypedCalls:
		return who.checkName(p, group, data)
	case !machine.isCurrent:
		return who.errUnchecked(group)
	}
	return engine.ErrDenied.Because("access %q is limited to named commands and queries, and the state machine of group %s does not declare typed calls: "+
		"deploy one with typed handlers that is built with the current library, or grant read or write access", who.name, quote(group))
}

func (s sender) checkName(p permission, group string, request []byte) error {
	right := service.MayQuery
	if p == writer {
		right = service.MayCommand
	}
	name, ok := envelope.StrictName(request)
	if !ok {
		return engine.ErrInvalid.Because(`access %q needs the name of the %s: expected a JSON object with exactly one member, {"NAME": ARGUMENTS}`, s.name, right)
	}
	if !s.hasName(right, group, name) {
		return engine.ErrDenied.Because("access %q does not include %s %s of group %s", s.name, right, quote(name), quote(group))
	}
	return nil
}

// hasName reports whether a rule with this right lists the name.
func (s sender) hasName(right service.Right, group, name string) bool {
	return slices.ContainsFunc(s.rules, func(r service.AccessRule) bool {
		return r.Right == right && r.Covers(group) && slices.Contains(strings.Split(r.Keys, ","), name)
	})
}
