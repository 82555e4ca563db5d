package command

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/compare"
	"github.com/spf13/pflag"
)

// addConditions defines the flags for the network, the disks, TLS and the arrivals. Package
// compare checks their ranges.
func addConditions(fs *pflag.FlagSet, w *compare.Work, layout *layoutFlags) {
	fs.Var(roundTrips{(*micros)(&w.RTTus), layout}, "rtt", "round trip between any two nodes, such as 20ms; clients are beside the nodes")
	fs.Var((*percent)(&w.LossPercent), "loss", "share of the packets between nodes that are lost and sent again, such as 0.5%")
	fs.Var((*micros)(&w.SyncUS), "sync", "time to add to each sync of a node's disk, such as 1ms")
	fs.IntVar(&w.IOPS, "iops", 0, "most syncs a second on a node's disk, as on a throttled volume, such as 100")
	fs.BoolVar(&w.TLS, "tls", false, "use TLS between nodes and for clients, with certificates made for this comparison")
	fs.StringVar(&w.Arrivals, "arrivals", compare.Steady, "how the operations of --rate arrive: steady (at equal intervals) or random")
}

// micros is a flag for a duration that is kept in microseconds.
type micros float64

func (m *micros) Type() string { return "duration" }

func (m *micros) String() string {
	if *m == 0 {
		return "0" // the help then shows no default
	}
	return time.Duration(*m * 1e3).String()
}

func (m *micros) Set(text string) error {
	d, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("expected one time with its unit, such as 20ms or 500us")
	}
	*m = micros(float64(d) / 1e3)
	return nil
}

// percent is a flag for a percentage. It needs its sign, because 0.01 could also mean 1 %.
type percent float64

func (p *percent) Type() string   { return "percent" }
func (p *percent) String() string { return strconv.FormatFloat(float64(*p), 'g', -1, 64) }

func (p *percent) Set(text string) error {
	number, hasSign := strings.CutSuffix(text, "%")
	x, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil || !hasSign && x != 0 {
		return errors.New("expected one percentage with its sign, such as 1% or 0.1%")
	}
	*p = percent(x)
	return nil
}
