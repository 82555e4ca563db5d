package server

import (
	"net/http"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// txnResult is the JSON response to a transaction.
type txnResult struct {
	Index uint64 `json:"index"`
	// Held is true if all conditions held. Then the operations in "then" were executed.
	Held    bool          `json:"held"`
	Results []opResult    `json:"results"`
	Failed  []failedGuard `json:"failed,omitempty"`
}

type opResult struct {
	Op       string `json:"op"`
	Revision uint64 `json:"revision,omitempty"`
	Deleted  *bool  `json:"deleted,omitempty"`
	// Number is the counter after the operation "add", or the length of the value after
	// "append".
	Number *int64 `json:"number,omitempty"`
	// Item is the result of the operation "get"; null if the key does not exist.
	Item **listItem `json:"item,omitempty"`
}

// failedGuard describes a condition that did not hold. The field If is the condition's index
// in the transaction's list "if", from 0. The field Item is what the condition found under its
// key, or null if the key does not exist.
type failedGuard struct {
	If   int       `json:"if"`
	Item *listItem `json:"item"`
}

func (s *Server) postTxn(w http.ResponseWriter, r *request) error {
	body, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	text, err := textfile.Text(body)
	if err != nil {
		return engine.ErrInvalid.Because("the transaction: %s", err)
	}
	txn, err := kv.ParseTxn(text)
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	o, rec, err := s.transact(r, txn)
	if err != nil {
		return err
	}
	report := txn.ReportOf(o).Within(s.resultBytesOf(r.group))
	out := txnResult{Index: rec.Token.Number, Held: report.Held, Results: each(report.Results, opResultOf)}
	for _, f := range report.Failed {
		out.Failed = append(out.Failed, failedGuard{If: f.Index, Item: foundItem(f.Item, f.Found)})
	}
	return answerWritten(w, rec, out)
}

// resultBytesOf returns a group's limits.result_bytes, or the default if this node does not know it.
func (s *Server) resultBytesOf(group string) int {
	l := service.Limits{ResultBytes: s.svc.ResultBytes(group)}
	return l.WithDefaults().ResultBytes
}

// transact executes a transaction. The answer has a report of the conditions that failed. If the
// report is too large, the machine refuses the transaction, and transact sends it again without
// the report.
//
// A transaction in a session or with an idempotency key cannot be sent again in another form.
// So there, transact asks for the report only if OnlyReportIsLarge is true. If the machine
// then refuses the transaction because the report is too large, no harm is done: the conditions
// did not hold, and there was nothing to execute.
func (s *Server) transact(r *request, txn kv.Txn) (kv.Outcome, service.Receipt, error) {
	onlyOnce := r.Header.Get(headerSession) != "" || r.Header.Get(headerKey) != ""
	if onlyOnce && !txn.OnlyReportIsLarge() {
		return s.keyCommand(r, txn.Command())
	}
	o, rec, err := s.keyCommand(r, txn.Reported().Command())
	switch {
	case !kv.IsReportTooLarge(rec.Err):
		return o, rec, err
	case onlyOnce:
		return kv.Outcome{Op: kv.OpTxn}, rec, nil
	}
	return s.keyCommand(r, txn.Command())
}

func opResultOf(o kv.Outcome) opResult {
	out := opResult{Op: o.Op.String(), Revision: o.Revision}
	switch o.Op {
	case kv.OpDelete:
		out.Deleted = &o.OK
	case kv.OpAdd, kv.OpAppend:
		out.Number = &o.Number
	case kv.OpGet:
		out.Item = new(foundItem(o.Item, o.OK))
	}
	return out
}

func foundItem(it kv.Item, found bool) *listItem {
	if !found {
		return nil
	}
	return new(listItemOf(it, false))
}
