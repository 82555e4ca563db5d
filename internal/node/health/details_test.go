package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestNoGroupGetsTheDetailsOfAnother(t *testing.T) {
	for _, name := range []string{"consumer-lags", "consumer-rewound", "halted-on-some", "moving"} {
		var all []service.Problem
		for i := range 300 {
			group := fmt.Sprint("g", i)
			for _, text := range []string{"equal", "mail of " + group, "audit of " + group} {
				all = append(all, service.Problem{Name: name, Groups: []string{group}, Text: text})
			}
		}
		got := merge(all, nil)
		if len(got) != 2+2*detailedGroupsMax || len(got[0].Groups) != 300 {
			t.Fatalf("%s: %d problems", name, len(got))
		}
		for _, p := range got[1 : len(got)-1] {
			if len(p.Groups) != 1 || !strings.HasSuffix(p.Text, p.Groups[0]) {
				t.Errorf("%+v", p)
			}
		}
		if rest := got[len(got)-1]; len(rest.Groups) != 300-detailedGroupsMax || !strings.Contains(rest.Text, "other details") {
			t.Errorf("%+v", rest)
		}
	}
}
