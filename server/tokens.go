package server

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/protocol/owners"
)

// credential identifies a caller: by the SHA-256 of a token, or by a certificate.
type credential struct {
	token       [sha256.Size]byte
	certificate string
}

type credentialOf struct {
	credential
	*caller
}

// callers knows the holders of all tokens and certificates. The holders can change while the
// server runs.
type callers struct {
	open      bool        // there is no administrator token: everybody may do everything, unless the cluster has rules
	tokenless *tokenless  // nil unless the server is open, and its service can have rules
	early     atomic.Bool // the cluster's rules have not arrived yet

	mu sync.Mutex // held while the fields below change
	// "files" lists the tokens from the two token files. "rules" lists the tokens and certificates
	// from the catalogue. "now" points to the concatenation of both lists, which requests read
	// without the lock.
	files, rules []credentialOf
	now          atomic.Pointer[[]credentialOf]
}

var everybody = &caller{name: "everybody", all: admin, isEverybody: true}

// tokenless decides whether a server without an administrator token serves. It would ignore the cluster's access rules, so
// it refuses while there are any.
type tokenless struct {
	svc service.Service
	log *slog.Logger

	everybody atomic.Pointer[caller] // its life ends when rules arrive
}

func (t *tokenless) isClosed() bool {
	if t == nil {
		return false
	}
	list, _ := t.svc.AccessRules()
	return len(list) > 0
}

// check asks the service for each request, so that none passes between the arrival of the rules and the call of "follow".
func (t *tokenless) check(n need) error {
	if t == nil {
		return nil
	}
	hasCatalogue := t.svc.HasCatalogue() // first, because the rules arrive with it
	if t.isClosed() {
		return errNeedsTokenFile
	}
	if hasCatalogue || n.about == noData || n.about == clusterData {
		return nil
	}
	// To find the group, the node would fetch the catalogue, and then serve the request whatever rules that has.
	if self := t.svc.Self(); self.Cluster != (engine.UUID{}) && len(self.Groups) == 0 {
		return errNoCatalogue
	}
	return nil
}

// follow ends the running requests when the cluster gets rules. It is not called concurrently.
func (t *tokenless) follow(hasRules bool) {
	now := t.everybody.Load()
	if now == nil || now.life.Err() != nil && !hasRules {
		next := *everybody
		next.life, next.end = context.WithCancel(context.Background())
		now = &next
		t.everybody.Store(now)
	}
	if hasRules && now.life.Err() == nil {
		now.end()
		t.log.Error(needsTokenFile)
	}
}

// sender finds out who sent a request. If the request has a token, its certificate is
// ignored.
func (c *callers) sender(r *http.Request) sender {
	switch {
	case c.tokenless != nil:
		return sender{caller: c.tokenless.everybody.Load(), most: admin, tokenless: c.tokenless}
	case c.open:
		return sender{caller: everybody, most: admin}
	}
	var unknown error
	if c.early.Load() { // before the lookup, because the rules may arrive at any time
		unknown = errRulesUnknown
	}
	if token, fromBrowser, ok := tokenOf(r.Header); ok {
		who := sender{caller: c.withToken(sha256.Sum256([]byte(token))), most: admin, unknown: unknown}
		if who.caller != nil && who.isSuspended {
			return sender{unknown: errTokenSuspended}
		}
		if fromBrowser {
			who.most = reader
		}
		return who
	}
	// A certificate without VerifiedChains was not verified: the client may have made
	// the certificate itself.
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return sender{}
	}
	id, err := certs.IdentityOf(r.TLS.PeerCertificates[0])
	if err != nil {
		return sender{}
	}
	who := sender{caller: c.withCertificate(string(id.Role) + "/" + id.Name), most: admin, unknown: unknown}
	if r.Header.Get("Sec-Fetch-Site") != "" { // a browser, which adds the certificate even to requests from other sites' pages
		who.most = reader
	}
	return who
}

// withToken compares all tokens, so that it takes the same time for every guess.
func (c *callers) withToken(hash [sha256.Size]byte) (found *caller) {
	for _, k := range *c.now.Load() {
		if subtle.ConstantTimeCompare(hash[:], k.token[:]) == 1 && k.certificate == "" {
			found = k.caller
		}
	}
	return found
}

func (c *callers) withCertificate(name string) *caller {
	for _, k := range *c.now.Load() {
		if k.certificate == name {
			return k.caller
		}
	}
	return nil
}

// setTokens replaces the tokens that came from the two token files.
func (c *callers) setTokens(adminToken, readToken, suspended string) error {
	if (adminToken == "") != c.open {
		return errors.New("server: an administrator token can be replaced while the server runs, but not added or removed")
	}
	if err := CheckTokens(adminToken, readToken); err != nil {
		return err
	}
	var next []credentialOf
	add := func(setting string, holder caller) {
		for _, t := range splitTokens(setting) {
			id := credential{token: sha256.Sum256([]byte(t))}
			if !slices.ContainsFunc(next, func(k credentialOf) bool { return k.credential == id }) {
				own := holder
				next = append(next, credentialOf{id, &own})
			}
		}
	}
	add(adminToken, *fileCaller(owners.AdminTokenFile, admin))
	add(readToken, *fileCaller("client.readonly_token_file", reader))
	add(suspended, caller{isSuspended: true})
	c.replace(&c.files, next)
	return nil
}

// setRules replaces the tokens and certificates that came from the catalogue.
func (c *callers) setRules(list []service.Grant) {
	next := make([]credentialOf, len(list))
	for i, g := range list {
		next[i] = credentialOf{credential{certificate: g.Certificate}, grantCaller(&g)}
		copy(next[i].token[:], g.Token)
	}
	c.replace(&c.rules, next)
}

// replace replaces one part of the list, c.files or c.rules. The requests of callers with
// unchanged rights go on. The running requests of all other callers in that part end.
func (c *callers) replace(part *[]credentialOf, next []credentialOf) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := map[credential]*caller{}
	for _, k := range *part {
		before[k.credential] = k.caller
	}
	for i, k := range next {
		if old := before[k.credential]; old != nil && old.sameAs(k.caller) {
			next[i].caller = old
			delete(before, k.credential)
			continue
		}
		k.life, k.end = context.WithCancel(context.Background())
	}
	*part = next
	all := slices.Concat(c.files, c.rules)
	c.now.Store(&all)
	for _, gone := range before {
		gone.end()
	}
}

// SetTokens replaces Config.AdminToken and Config.ReadToken. Later requests need the new tokens.
// An open stream ends if its token was removed. SetTokens can neither add the first administrator
// token nor remove the last one.
func (s *Server) SetTokens(adminToken, readToken string) error {
	return s.callers.setTokens(adminToken, readToken, "")
}

// SetTokensSuspending is SetTokens while a file of tokens is being rewritten. The suspended tokens, one per line, allow
// nothing either, but their clients get an error that they retry.
func (s *Server) SetTokensSuspending(adminToken, readToken, suspended string) error {
	return s.callers.setTokens(adminToken, readToken, suspended)
}

// followRules applies the access rules of the cluster until the server closes.
func (s *Server) followRules() {
	changed := s.loadRules()
	s.loops.Go(func() {
		for {
			select {
			case <-changed:
			case <-s.ctx.Done():
				return
			}
			changed = s.loadRules()
		}
	})
}

// loadRules returns a channel that is closed when it must be called again.
func (s *Server) loadRules() <-chan struct{} {
	_, changed := s.svc.AccessRules()
	known := s.svc.KnowsAccessRules()
	list, _ := s.svc.AccessRules() // at least as new as "known"
	if t := s.callers.tokenless; t != nil {
		t.follow(len(list) > 0)
		return changed
	}
	s.callers.setRules(list)
	s.callers.early.Store(!known)
	return changed
}

// CheckTokens returns an error if the two settings cannot be used together, for example
// because they share a token.
func CheckTokens(adminToken, readToken string) error {
	switch admins := splitTokens(adminToken); {
	case len(admins) == 0 && adminToken+readToken != "":
		return errReadTokenAlone
	case slices.ContainsFunc(splitTokens(readToken), func(t string) bool { return slices.Contains(admins, t) }):
		return errSameTokens
	}
	return nil
}

// splitTokens returns the tokens in a setting, which has one token per line.
func splitTokens(setting string) []string {
	return slices.DeleteFunc(strings.Split(setting, "\n"), func(t string) bool { return t == "" })
}
