package service

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/engine"
)

// Grant is what the holder of one token or client certificate may do.
type Grant struct {
	Name string `json:"name"`
	// Token is the SHA-256 of the token. The token itself is stored nowhere.
	Token []byte `json:"token,omitempty"`
	// Certificate is the identity in a client certificate, such as client/ann. A grant
	// has a Token or a Certificate, not both.
	Certificate string       `json:"certificate,omitempty"`
	Rules       []AccessRule `json:"rules,omitempty"`
	// Owner is the name under which the holder's sessions are kept, if it is not Name. It is set when
	// the grant is added: name the grant that this one replaces, and both have the same sessions.
	Owner string `json:"owner,omitempty"`
	// RateLimit is how many requests a second each node takes from the holder. Nil and zero mean no
	// limit. If an existing grant is changed, nil keeps its limit and zero removes it.
	RateLimit *uint32 `json:"rate_limit,omitempty"`
	// Since is when the grant was added, in Unix nanoseconds, or the Since of the one that it has replaced. Without
	// MayReadHistory, the holder gets no earlier change, and no log. It is 0 for a grant from before feature level 10, whose
	// right to read includes the history. SetAccess ignores the caller's value.
	Since int64 `json:"since,omitempty"`
}

// OwnerName returns the name under which the holder's sessions are kept.
func (g *Grant) OwnerName() string { return cmp.Or(g.Owner, g.Name) }

// AccessRule allows one kind of request to some groups. A request needs a rule that allows it.
type AccessRule struct {
	Right Right `json:"right"`
	// Groups is a group's name, or the beginning of names and a star: "orders-*", "*". The
	// star alone also allows requests about the nodes and the cluster.
	Groups string `json:"groups"`
	// Keys limits the rule to keys with this beginning, in groups that run the key-value
	// machine. With MayCommand, MayQuery and MayConsume it has the allowed names instead, separated by commas.
	// They have no field of their own, because rules are stored in this form.
	Keys string `json:"keys,omitempty"`
}

// Right is what a rule allows. MayWrite and MayReadHistory include MayRead, and MayAdmin includes all three. For a
// whole group, MayRead includes MayQuery, and MayWrite includes MayCommand and MayConsume.
type Right string

// Rights.
const (
	MayRead  Right = "read"
	MayWrite Right = "write"
	MayAdmin Right = "admin"

	// MayReadHistory also allows reading what may have been deleted: changes and events from before Grant.Since, and for a
	// whole group its tails, exports, backups and recent commands. It needs feature level 10.
	MayReadHistory Right = "history"

	// MayCommand allows the named commands, of a state machine with fsm.Capabilities.TypedCalls.
	MayCommand Right = "command"
	// MayQuery allows the named queries of such a state machine.
	MayQuery Right = "query"
	// MayConsume allows fetching and acknowledging events for the named consumers, or for all if the rule names none.
	MayConsume Right = "consume"
)

// IsNarrow reports whether the rule has MayCommand, MayQuery or MayConsume. These include no other right, and need feature level 8.
func (r AccessRule) IsNarrow() bool {
	return r.Right == MayCommand || r.Right == MayQuery || r.Right == MayConsume
}

// IsForHistory reports whether the rule has MayReadHistory.
func (r AccessRule) IsForHistory() bool { return r.Right == MayReadHistory }

const (
	tokenHashBytes      = 32
	certificateBytesMax = 128
	rulesMax            = 32
	keysBytesMax        = 256
)

// Covers reports whether the rule is about a group; "" stands for the cluster. A rule for
// "s*" does not cover the system group, because an administrator of that group can get
// every right.
func (r *AccessRule) Covers(group string) bool {
	if start, ok := strings.CutSuffix(r.Groups, "*"); ok {
		return strings.HasPrefix(group, start) && (start == "" || group != SystemGroup)
	}
	return r.Groups == group && group != ""
}

// Validate returns an error for a grant that the catalogue refuses. Replicas of different
// releases must refuse the same grants, so these checks change only with a feature level.
func (g *Grant) Validate() error {
	if err := ValidName(g.Name); err != nil {
		return err
	}
	switch {
	case len(g.Token) > 0 && g.Certificate != "":
		return engine.ErrInvalid.Because("access %q has a token and a certificate: expected one of them", g.Name)
	case len(g.Token) != 0 && len(g.Token) != tokenHashBytes:
		return engine.ErrInvalid.Because("access %q: the hash of the token has %d bytes, expected %d (SHA-256)", g.Name, len(g.Token), tokenHashBytes)
	case len(g.Certificate) > certificateBytesMax:
		return engine.ErrInvalid.Because("access %q: the certificate's name has more than %d bytes", g.Name, certificateBytesMax)
	case len(g.Rules) == 0 || len(g.Rules) > rulesMax:
		return engine.ErrInvalid.Because("access %q has %d rules: expected 1 to %d", g.Name, len(g.Rules), rulesMax)
	}
	for i := range g.Rules {
		if err := g.Rules[i].validate(); err != nil {
			return err
		}
	}
	return nil
}

func (r *AccessRule) validate() error {
	start, _ := strings.CutSuffix(r.Groups, "*")
	switch {
	case !r.IsNarrow() && !slices.Contains([]Right{MayRead, MayReadHistory, MayWrite, MayAdmin}, r.Right):
		return engine.ErrInvalid.Because("unknown right %q: expected read, history, write, admin, command, query or consume", r.Right)
	case r.Groups == "" || start != "" && ValidName(start) != nil:
		return engine.ErrInvalid.Because("groups %q: expected a group's name, or the beginning of names and a star", r.Groups)
	case r.IsNarrow():
		return r.validateNames()
	case len(r.Keys) > keysBytesMax || !utf8.ValidString(r.Keys):
		return engine.ErrInvalid.Because("the beginning of keys %.20q… has more than %d bytes, or is not UTF-8", r.Keys, keysBytesMax)
	case r.Keys != "" && r.Right == MayAdmin:
		return engine.ErrInvalid.Because("the right to administer is for whole groups, not for keys that begin with %q", r.Keys)
	}
	return nil
}

func (r *AccessRule) validateNames() error {
	switch {
	case r.Keys == "" && r.Right == MayConsume:
		return nil
	case r.Keys == "":
		return engine.ErrInvalid.Because("the %s rule for %q has no names: list them, or grant read or write access to the whole group", r.Right, r.Groups)
	case len(r.Keys) > keysBytesMax:
		return engine.ErrInvalid.Because("the names %.20q… have more than %d bytes: split them into several rules", r.Keys, keysBytesMax)
	}
	for name := range strings.SplitSeq(r.Keys, ",") {
		if r.Right == MayConsume {
			if err := ValidName(name); err != nil {
				return err
			}
		} else if name == "" || strings.ContainsFunc(name, isNotInCallNames) {
			return engine.ErrInvalid.Because("%q cannot be the name of a %s: expected letters, digits and _ - . / $, without wildcards", name, r.Right)
		}
	}
	return nil
}

// isNotInCallNames does not use package unicode, whose tables change with Go.
func isNotInCallNames(r rune) bool {
	if r >= utf8.RuneSelf {
		return r == utf8.RuneError
	}
	isAlphanumeric := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !isAlphanumeric && !strings.ContainsRune("_-./$", r)
}
