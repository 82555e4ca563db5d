package command

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestLayoutFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--rtt 20ms": "a round trip of 20 ms between nodes",
		"--rtt west-small=35ms,small-east=40ms --rtt east-west=12ms --sites east=2,west=2,small=1": "2 nodes in east, 2 nodes in west " +
			"and 1 node in small (round trips: east-west 12 ms, east-small 40 ms, west-small 35 ms; clients in east, west and small)",
		"--sites a=1,b=1,c=1 --rtt 20ms,b-c=5ms,a-a=500us":               "a-a 0.5 ms, a-b 20 ms, a-c 20 ms, b-c 5 ms;",
		"--sites us-east=2,eu-west=1 --rtt eu-west-us-east=80ms":         "us-east-eu-west 80 ms",
		"--sites a=3,b=3,x=0 --rtt 9ms --standby b --client-sites x":     "b-x 9 ms; clients in x)",
		"--sites a=3,b=3 --rtt 9ms --standby b":                          "3 nodes in the standby b",
		"--sites a=3 --fault lose-site":                                  "3 nodes in a (round trips: none",
		"--sites a=1,b=1,c=1 --rtt 9ms --client-sites a=70%,b,c":         "clients in a (70 %), b (15 %) and c (15 %)",
		"--sites a=1,b=1,c=1 --rtt 9ms --client-sites a=33%,b=33%,c=33%": "a (33 %), b (33 %) and c (33 %)",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=70%":                 "add up to 70 %",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=100%,b":              "leaves nothing",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=170%,b":              "expected up to 100 %",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=0.7,b":               "such as east=70%",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=NaN%,b":              "such as east=70%",
		"--sites a=1,b=2 --rtt 9ms --client-sites a=7%,a,b":              "two shares",
		"--sites a=3 --rtt 20ms":                                         "give a-a=20ms",
		"--rtt a-b=5ms":                                                  "need --sites",
		"--standby a":                                                    "need --sites",
		"--sites a":                                                      "such as east=2",
		"--sites a=2,b=1":                                                "no round trip between a and b",
		"--sites a=2,b=1 --rtt a-c=5ms":                                  "--rtt a-c: expected two of the names",
		"--sites a=2,b=1 --rtt a-b=5":                                    "with its unit",
		"--sites a=2,b=1 --rtt a-b=5ms,b-a=6ms":                          "given twice",
		"--sites a=2,b=1 --rtt 5ms --nodes 3":                            "leave --nodes out",
		"--sites a=2,b=1 --rtt 5ms --client-sites c":                     `no site "c"`,
		"--sites a=2,x=0 --rtt 5ms --client-sites a":                     "neither nodes nor clients",
		"--sites a=1,a-b=1,b-c=1,c=1 --rtt 5ms,a-b-c=9ms":                "fits several pairs",
		"--sites a=2,b=2 --rtt 5ms --standby b --fault kill-leader":      "at least 3 nodes",
	} {
		f, fs := &Flags{}, pflag.NewFlagSet("compare", pflag.ContinueOnError)
		f.Add(fs, nil)
		f.AddLayout(fs)
		err := fs.Parse(strings.Fields(line))
		if err == nil {
			err = f.Fill()
		}
		got := strings.Join(f.Work.Conditions(), ", ")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s; expected %q", line, got, want)
		}
	}
}
