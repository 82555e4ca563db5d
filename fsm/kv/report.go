package kv

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Report is the outcome of a transaction, with the conditions that did not hold.
type Report struct {
	// Held: all conditions held, so the operations in Then were executed.
	Held bool
	// Revision is the revision of all items that the transaction wrote.
	Revision uint64
	// Results has one outcome for each executed operation.
	Results []Outcome
	// Failed are the conditions that did not hold, each with the present item of its key.
	Failed []FailedGuard
}

// A FailedGuard is a condition that did not hold.
type FailedGuard struct {
	// Index is the condition's index in Txn.If.
	Index int
	// Item is the key's present item. If Found is false, the key has no item, and only
	// Item.Key is set.
	Item  Item
	Found bool
}

// Reported returns the transaction with further operations in Else. They read the keys of the
// transaction's conditions, so that ReportOf can tell which conditions failed.
func (t Txn) Reported() Txn {
	if keys := t.guarded(); len(t.Else)+len(keys) <= MaxTxnParts {
		t.Else = slices.Clone(t.Else)
		for _, key := range keys {
			t.Else = append(t.Else, GetQuery(key))
		}
	}
	return t
}

// IsReportTooLarge reports whether the machine refused a transaction of Txn.Reported because its
// answer would be too large, and the transaction may succeed without the report. Nothing was
// written, so the caller can send the transaction again without the report. ReportOf then leaves
// Report.Failed empty.
func IsReportTooLarge(refusal string) bool {
	// Other refusals can have the same words in a key, so compare only the start of the reason.
	_, operation, _ := strings.Cut(refusal, txnUndone)
	_, reason, _ := strings.Cut(operation, ": ")
	return strings.HasPrefix(reason, answerTooLarge)
}

// OnlyReportIsLarge reports whether t reads nothing in Then and has no operations in Else. If the
// machine refuses t.Reported() for such a transaction, and IsReportTooLarge is true, the conditions
// did not hold, and there was nothing to execute. So the caller need not send the transaction again
// without the report. Within a session that would not help: a second attempt gets the first answer
// again.
//
// The answers to writes alone always fit into the default limit, but not always into a lower one.
// If they do not fit, the refusal says that the conditions held, and IsReportTooLarge is false.
func (t Txn) OnlyReportIsLarge() bool {
	reads := func(command []byte) bool { return len(command) > 0 && Op(command[0]) == OpGet }
	return len(t.Else) == 0 && !slices.ContainsFunc(t.Then, reads)
}

// guarded returns the keys of the conditions, each once.
func (t Txn) guarded() (keys []string) {
	seen := map[string]bool{}
	for _, g := range t.If {
		if key := string(g.key); !seen[key] {
			seen[key] = true
			keys = append(keys, key)
		}
	}
	return keys
}

// ReportOf turns the outcome of t.Reported() into a report about t.
func (t Txn) ReportOf(o Outcome) Report {
	r := Report{Held: o.OK, Revision: o.Revision, Results: o.Results}
	if o.OK || len(o.Results) == len(t.Else) {
		return r
	}
	r.Results = o.Results[:len(t.Else)]
	items := map[string]Outcome{}
	for i, key := range t.guarded() {
		items[key] = o.Results[len(t.Else)+i]
	}
	for i, g := range t.If {
		is, it := items[string(g.key)], (*item)(nil)
		if is.OK {
			it = &item{value: is.Item.Value, revision: is.Item.Revision}
		}
		if !g.holds(it) {
			is.Item.Key = string(g.key)
			r.Failed = append(r.Failed, FailedGuard{Index: i, Item: is.Item, Found: is.OK})
		}
	}
	return r
}

// Within returns the report without Failed if that makes it larger than the given limit on
// results. The machine's answer has the item of each key once, and Failed has it once for each
// condition. These copies share their memory until they are encoded, so call Within before that.
func (r Report) Within(resultBytes int) Report {
	size, repeats, seen := 0, false, map[string]bool{}
	for i := range r.Results {
		size += len(r.Results[i].Item.Key) + len(r.Results[i].Item.Value)
	}
	for i := range r.Failed {
		it := &r.Failed[i].Item
		size += len(it.Key) + len(it.Value)
		repeats, seen[it.Key] = repeats || seen[it.Key], true
	}
	if repeats && size > resultBytes {
		r.Failed = nil
	}
	return r
}

type txnJSON struct {
	If   partsJSON[guardJSON]     `json:"if"`
	Then partsJSON[operationJSON] `json:"then"`
	Else partsJSON[operationJSON] `json:"else"`
}

// partsJSON is one list of a transaction. Decoding stops at MaxTxnParts, because an element
// such as {} takes far more memory than text.
type partsJSON[T any] []T

// UnmarshalJSON implements [json.Unmarshaler].
func (p *partsJSON[T]) UnmarshalJSON(b []byte) error {
	*p = nil
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if first, err := d.Token(); err != nil || first != nil && first != json.Delim('[') {
		return errors.New("if, then and else are lists")
	}
	for d.More() {
		if len(*p) == MaxTxnParts {
			return fmt.Errorf("one of its lists has more than %d elements", MaxTxnParts)
		}
		var part T
		if err := d.Decode(&part); err != nil {
			return err
		}
		*p = append(*p, part)
	}
	return nil
}

// keyJSON has a key as text, or in base64 if it is not UTF-8.
type keyJSON struct {
	Key       string `json:"key,omitempty"`
	KeyBase64 []byte `json:"key_base64,omitempty"`
}

func (k *keyJSON) key() string {
	if len(k.KeyBase64) > 0 {
		return string(k.KeyBase64)
	}
	return k.Key
}

// guardJSON is a condition on one key: besides the key, exactly one field is set. Value is a
// value in base64, and Text is a value as plain text.
type guardJSON struct {
	keyJSON
	Exists   *bool   `json:"exists"`
	Revision *uint64 `json:"revision"`
	Value    *[]byte `json:"value"`
	Text     *string `json:"text"`
}

// operationJSON is put, delete, append, add or get. For put and append, either Value has the
// value in base64, or Text has it as plain text.
type operationJSON struct {
	Op string `json:"op"`
	keyJSON
	Value *[]byte `json:"value"`
	Text  *string `json:"text"`
	TTL   string  `json:"ttl"`
	By    *int64  `json:"by"`
}

// txnFromJSON decodes a txnJSON. Its errors wrap ErrInvalid and say what was expected.
func txnFromJSON(b []byte) (t Txn, err error) {
	var j txnJSON
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&j); err != nil {
		return t, invalid("the transaction is not JSON as expected: %v", err)
	}
	if d.More() {
		return t, invalid("something follows the transaction")
	}
	if len(j.Then)+len(j.Else) == 0 {
		return t, invalid(`the transaction has no operations: expected {"if": […], "then": […]}`)
	}
	for i := range j.If {
		g, ok := j.If[i].guard()
		if !ok {
			return t, invalid("condition %d: expected a key and one of exists, revision, value and text", i+1)
		}
		t.If = append(t.If, g)
	}
	for _, list := range []struct {
		from []operationJSON
		to   *[][]byte
	}{{j.Then, &t.Then}, {j.Else, &t.Else}} {
		for i := range list.from {
			op, why := list.from[i].command()
			if why != "" {
				return t, invalid("operation %d (%s): %s", i+1, list.from[i].Op, why)
			}
			*list.to = append(*list.to, op)
		}
	}
	return t, CheckCommand(t.Command())
}

func (j *guardJSON) guard() (g Guard, ok bool) {
	count := 0
	if j.Exists != nil {
		count++
		if g = Absent(j.key()); *j.Exists {
			g = Exists(j.key())
		}
	}
	if j.Revision != nil {
		count++
		g = RevisionIs(j.key(), *j.Revision)
	}
	if j.Value != nil {
		count++
		g = ValueIs(j.key(), *j.Value)
	}
	if j.Text != nil {
		count++
		g = ValueIs(j.key(), []byte(*j.Text))
	}
	return g, count == 1 && j.key() != ""
}

func (j *operationJSON) command() (command []byte, why string) {
	writes := j.Op == "put" || j.Op == "append"
	var value []byte
	switch {
	case !slices.Contains([]string{"put", "delete", "append", "add", "get"}, j.Op):
		return nil, "expected put, delete, append, add or get"
	case !writes && (j.Value != nil || j.Text != nil):
		return nil, "it takes no value"
	case writes && (j.Value != nil) == (j.Text != nil):
		return nil, "expected value (in base64) or text"
	case j.Value != nil:
		value = *j.Value
	case j.Text != nil:
		value = []byte(*j.Text)
	}
	var ttl time.Duration
	if j.TTL != "" {
		var err error
		if ttl, err = time.ParseDuration(j.TTL); err != nil || ttl <= 0 || j.Op != "put" {
			return nil, "ttl is for put, a duration above zero such as 30s"
		}
	}
	if (j.By != nil) != (j.Op == "add") {
		return nil, "expected by, a whole number, for add only"
	}
	switch j.Op {
	case "put":
		return Put(j.key(), value, ttl), ""
	case "append":
		return Append(j.key(), value), ""
	case "delete":
		return Delete(j.key()), ""
	case "add":
		return Add(j.key(), *j.By), ""
	}
	return GetQuery(j.key()), ""
}
