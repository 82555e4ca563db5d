package page

import (
	"cmp"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/framework/service"
)

// consumerView is one durable consumer on its group's page.
type consumerView struct {
	Name, State       string
	Events, Size, Age string
	Rewound           bool
}

func consumerViews(list []service.ConsumerStatus) (views []consumerView) {
	for _, c := range list {
		v := consumerView{Name: c.Name, State: cmp.Or(c.Process, "no process"), Events: english.Plural(c.Events, "event", ""), Size: english.Plural(c.Bytes, "byte", ""), Rewound: c.Rewound}
		if c.Events > 0 {
			v.Age = ago(c.Age)
		}
		if c.Rewound {
			v.State = "rewound"
		}
		views = append(views, v)
	}
	return views
}
