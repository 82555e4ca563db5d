package endurance

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAuditOrders(t *testing.T) {
	const other, twice = "not promised", "more than once"
	rows := [4][]int{nil, {7}, {8}, {7, 7}}
	for name, c := range map[string]struct {
		Span
		id   int
		want [4]string
	}{
		"promised":  {span(1, 2), 7, [4]string{"are lost", "", other, twice}},
		"rejected":  {span(1, 2), 0, [4]string{"", other, other, twice}},
		"in flight": {span(4, 6), 7, [4]string{"", "", other, twice}},
		"later":     {span(6, 7), 7, [4]string{"", "later orders", other, twice}},
	} {
		h := History{Orders: []Order{{Span: c.Span, Buyer: "ada", ID: c.id}}}
		for i, ids := range rows {
			expect(t, fmt.Sprint(name, ids), h.AuditOrders(5*time.Second, map[string][]int{"ada": ids}), c.want[i])
		}
	}
	expect(t, "unknown buyer", History{}.AuditOrders(0, map[string][]int{"bo": {1}}), "nobody placed")
}

func TestReportHasTheOrdersOfAnEvent(t *testing.T) {
	h := story(Planned, nil)
	h.Orders = []Order{{Span: span(1, 9), Attempts: 2}, {Span: span(11, 14), Attempts: 3}, {Span: span(20, 21), Attempts: 1}}
	if got := h.Report(); !strings.Contains(got, "| event | 2 | 1 | 3.0 s |") {
		t.Error(got)
	}
}
