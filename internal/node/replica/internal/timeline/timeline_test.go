package timeline

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func TestAPointIsJudgedByItsTime(t *testing.T) {
	const s = int64(1e9)
	entry := func(kind engine.Kind, time int64, data ...byte) engine.Entry {
		return engine.Entry{Kind: kind, Data: codec.AppendEntry(nil, 0, 0, time, &service.Command{Data: data}, false)}
	}
	command := func(time int64) engine.Entry { return entry(engine.KindCommand, time) }
	restore := entry(engine.KindControl, 4*s, append([]byte{byte(codec.ControlRestore)}, make([]byte, 48)...)...)
	var notices []engine.Entry
	for range 3 * tolerance {
		notices = append(notices, entry(engine.KindControl, s, byte(codec.ControlCloseSession)))
	}
	known, unknown := service.LogPoint{Position: 9, Number: 7, Time: 5 * s}, service.LogPoint{Position: 9}
	for name, c := range map[string]struct {
		from    service.LogPoint
		entries []engine.Entry
		number  uint64
		time    int64
		want    Verdict
	}{
		"the point itself":              {known, nil, 7, 5 * s, Same},
		"another number":                {known, nil, 8, 5 * s, Differs},
		"the creation":                  {service.LogPoint{}, nil, 0, 0, Same},
		"nothing is known":              {unknown, nil, 0, 0, Unknown},
		"the last entry's time":         {unknown, []engine.Entry{command(6 * s), command(7 * s)}, 9, 7 * s, Same},
		"an abandoned past":             {unknown, []engine.Entry{command(6 * s), command(7 * s)}, 9, 6 * s, Differs},
		"a copy that wrote later":       {known, []engine.Entry{command(6 * s)}, 8, 7 * s, Differs},
		"or a clock that was ahead":     {unknown, []engine.Entry{command(6 * s)}, 8, 7 * s, Unknown},
		"a leader's clock is behind":    {known, []engine.Entry{command(3 * s)}, 8, 5 * s, Same},
		"notices add up":                {known, notices, 7, 5*s + 3*tolerance, Same},
		"a restore sets the time back":  {known, []engine.Entry{restore}, 99, 4 * s, Same},
		"a backup's time is ahead":      {known, []engine.Entry{restore}, 99, 8 * s, Unknown},
		"a past before a later restore": {known, []engine.Entry{restore}, 99, 3 * s, Differs},
	} {
		line := From(c.from)
		for i := range c.entries {
			line.Add(&c.entries[i])
		}
		if got := line.Judge(service.LogPoint{Number: c.number, Time: c.time}); got != c.want {
			t.Errorf("%s: %d, expected %d", name, got, c.want)
		}
	}
}
