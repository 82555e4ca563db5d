package kv

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// FormatCommand returns a command in the text form of ParseCommand. Of the beginning of a command, it returns
// the operation and the key, followed by "…". Other bytes are quoted.
func FormatCommand(b []byte) string {
	var r request
	var txn txnRequest
	isWhole := r.decode(b, &txn, math.MaxInt) == ""
	switch {
	case r.op == OpTxn && isWhole:
		return txn.text()
	case r.op == OpTxn:
		return "txn …"
	case r.op == OpList, r.op == OpWatch, len(r.key) == 0:
		return strconv.Quote(string(b))
	case isWhole:
		return r.text()
	}
	return r.op.String() + " " + plain(string(r.key)) + " …"
}

func (r *request) text() string {
	key, value, ttl := plain(string(r.key)), plain(string(r.value)), ""
	if r.ttl > 0 {
		ttl = " ttl=" + time.Duration(r.ttl).String()
	}
	switch r.op {
	case OpPut, OpAppend:
		return fmt.Sprintf("%v %s %s%s", r.op, key, value, ttl)
	case OpPutInSession:
		return fmt.Sprintf("put %s %s session", key, value)
	case OpCAS:
		return fmt.Sprintf("cas %s %d %s%s", key, r.revision, value, ttl)
	case OpDeleteIf:
		return fmt.Sprintf("delete %s rev=%d", key, r.revision)
	case OpAdd:
		return fmt.Sprintf("add %s %d", key, r.delta)
	case OpLock:
		if !r.wait {
			value += " try"
		}
		return fmt.Sprintf("lock %s %s", key, value)
	}
	return r.op.String() + " " + key
}

func (t *txnRequest) text() string {
	return "txn" + clause("if", t.guards, (*Guard).text) + clause("then", t.then, (*request).text) + clause("else", t.els, (*request).text)
}

// clause returns one of a transaction's three lists with its keyword, or "" if it is empty.
func clause[T any](keyword string, parts []T, text func(*T) string) string {
	if len(parts) == 0 {
		return ""
	}
	texts := make([]string, len(parts))
	for i := range parts {
		texts[i] = text(&parts[i])
	}
	return " " + keyword + " " + strings.Join(texts, "; ")
}

func (g *Guard) text() string {
	key := plain(string(g.key))
	switch g.kind {
	case guardRevision:
		return fmt.Sprintf("rev %s %d", key, g.revision)
	case guardValue:
		return "value " + key + " " + plain(string(g.value))
	case guardExists:
		return "exists " + key
	}
	return "absent " + key
}

// FormatResult returns an answer to a command or query as readable text. Bytes that are
// not an answer are quoted.
func FormatResult(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	if Op(b[0]) == OpList {
		if items, more, err := DecodeList(b); err == nil {
			return formatList(items, more)
		}
	} else if o, err := DecodeOutcome(b); err == nil {
		return formatOutcome(o)
	}
	return strconv.Quote(string(b))
}

func formatList(items []Item, more bool) string {
	var s strings.Builder
	for i := range items {
		fmt.Fprintf(&s, "%s = %s (revision %d%s)\n", plain(items[i].Key), plain(string(items[i].Value)), items[i].Revision, formatExpiry(items[i].Expires))
	}
	switch {
	case more:
		fmt.Fprintf(&s, "more: list … after=%s", plain(items[len(items)-1].Key))
	case len(items) == 0:
		s.WriteString("nothing")
	}
	return strings.TrimSuffix(s.String(), "\n")
}

func formatOutcome(o Outcome) string {
	switch {
	case o.Op == OpGet && o.OK:
		return fmt.Sprintf("%s (revision %d%s)", plain(string(o.Item.Value)), o.Item.Revision, formatExpiry(o.Item.Expires))
	case o.Op == OpGet || o.Op == OpDelete && !o.OK:
		return "no such key"
	case o.Op == OpLock && o.OK:
		return fmt.Sprintf("locked (token %d)", o.Revision)
	case o.Op == OpLock:
		return fmt.Sprintf("conflict: held with token %d", o.Revision)
	case o.Conflict() && o.Revision == 0:
		return "conflict: no such key"
	case o.Conflict():
		return fmt.Sprintf("conflict: at revision %d", o.Revision)
	case o.Op == OpDelete || o.Op == OpDeleteIf:
		return fmt.Sprintf("deleted (was revision %d)", o.Revision)
	case o.Op == OpAdd:
		return fmt.Sprintf("%d (revision %d)", o.Number, o.Revision)
	case o.Op == OpAppend:
		return fmt.Sprintf("%d bytes (revision %d)", o.Number, o.Revision)
	case o.Op == OpTxn:
		return formatTxn(o)
	default:
		return fmt.Sprintf("revision %d", o.Revision)
	}
}

func formatTxn(o Outcome) string {
	var s strings.Builder
	branch := "else"
	if o.OK {
		branch = "then"
	}
	fmt.Fprintf(&s, "%s (revision %d)", branch, o.Revision)
	for _, r := range o.Results {
		fmt.Fprintf(&s, "\n  %v: %s", r.Op, formatOutcome(r))
	}
	return s.String()
}

func formatExpiry(expires int64) string {
	if expires == 0 {
		return ""
	}
	return ", expires " + time.Unix(0, expires).UTC().Format(time.RFC3339Nano)
}

// plain returns s unquoted if it is printable and ParseCommand can read it back.
// Otherwise it quotes s.
func plain(s string) string {
	quoted := strconv.Quote(s)
	if s == "" || quoted != `"`+s+`"` || strings.ContainsAny(s, " ;") || beginsWithOtherQuote(s) {
		return quoted
	}
	return s
}
