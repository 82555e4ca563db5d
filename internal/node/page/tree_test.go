package page

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestLongPathsMakeASmallTree(t *testing.T) {
	key := strings.Repeat("k", 1000)
	nested := service.State{Value: fmt.Appendf(nil, `{%q:[%s[1]]}`, key, strings.Repeat("[1],", 1000))}
	for name, tree := range map[string]treeView{
		"in the address": treeOf(&service.State{}, query{path: strings.Repeat("/", 3000)}, time.Time{}),
		"in the state":   treeOf(&nested, query{}, time.Time{}),
	} {
		if size := len(fmt.Sprint(tree.Crumbs, tree.Root)); size > 200<<10 {
			t.Errorf("%s: %d bytes", name, size)
		}
	}
	crumbs := treeOf(&service.State{}, query{group: "g", path: "a/b/c/d/e/f/g/h/i/j~1"}, time.Time{}).Crumbs
	if last := crumbs[len(crumbs)-1]; last != (linkView{"j/", "./?from=0&group=g&path=%2Fa%2Fb%2Fc%2Fd%2Fe%2Ff%2Fg%2Fh%2Fi%2Fj~1"}) {
		t.Errorf("%v", last)
	}
}

type fadingSource struct {
	Source
	err error
}

func (s *fadingSource) Activity(context.Context, string, service.ActivityQuery) (service.Activity, error) {
	return service.Activity{}, s.err
}

func (s *fadingSource) State(context.Context, string, service.StateQuery) (service.State, error) {
	return service.State{Current: true, Value: []byte("1")}, s.err
}

func TestAStateThatStaysWithoutAnAnswerGrowsOld(t *testing.T) {
	source, last := new(fadingSource), new(inspection)
	p, v := &Page{cfg: Config{Source: source}}, &view{Groups: make([]groupView, 1), now: time.Now()}
	p.inspect(t.Context(), v, query{group: "g"}, last)
	source.err, v.now = engine.ErrDeadline, v.now.Add(time.Hour)
	p.inspect(t.Context(), v, query{group: "g"}, last)
	if tree := v.Machine.Tree; tree.Root == nil || !strings.HasSuffix(tree.Age, ago(time.Hour)) {
		t.Errorf("%+v", tree)
	}
}
