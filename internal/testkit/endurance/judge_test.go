package endurance

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func span(begin, end time.Duration) Span { return Span{begin * time.Second, end * time.Second} }

func served(begin, end time.Duration) Request { return failed(begin, end, "") }

func failed(begin, end time.Duration, code string) Request {
	return Request{Span: span(begin, end), Client: "go", Group: "kv", Code: code}
}

// story has an event from second 10 to 50, and a probe each second. Those within the spans report problems.
func story(class Class, requests []Request, problems ...Span) History {
	h := History{Requests: requests, Episodes: []Episode{{Span: span(10, 200), Event: "event", Class: class, EventEnd: 50 * time.Second}}}
	for at := range time.Duration(200) {
		h.Probes = append(h.Probes, Probe{span(at, at), !slices.ContainsFunc(problems, span(at, at).overlaps)})
	}
	return h
}

// expect wants one violation with the text, or none if that is empty.
func expect(t *testing.T, name string, got []string, want string) {
	t.Helper()
	if len(got) != min(len(want), 1) || want != "" && !strings.Contains(got[0], want) {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestAudit(t *testing.T) {
	const lost, twice = "are lost", "more than once"
	for name, c := range map[string]struct {
		Span
		code, happened string
		want           [3]string // if it was executed 0, 1 and 2 times
	}{
		"acknowledged": {span(1, 2), "", "", [3]string{lost, "", twice}},
		"no result":    {span(1, 2), "result_gone", "yes", [3]string{lost, "", twice}},
		"uncertain":    {span(1, 2), "deadline", "maybe", [3]string{"", "", twice}},
		"rejected":     {span(1, 2), "busy", "no", [3]string{"", "rejected commands", twice}},
		"in flight":    {span(4, 6), "", "", [3]string{"", "", twice}},
		"later":        {span(6, 7), "", "", [3]string{"", "later commands", twice}},
	} {
		query, elsewhere := served(0, 1), Request{Group: "other", Key: "b"}
		h := History{Requests: []Request{query, elsewhere, {Span: c.Span, Group: "kv", Key: "a", Code: c.code, Happened: c.happened}}}
		for times, want := range c.want {
			expect(t, name, h.Audit("kv", 5*time.Second, map[string]int{"a": times}), want)
		}
	}
	expect(t, "invented", History{}.Audit("kv", 0, map[string]int{"a": 1, "b": 1}), "nobody sent (2); the first: a")
}

func TestJudge(t *testing.T) {
	var halfBusy []Request
	for at := time.Duration(20); at < 40; at++ {
		halfBusy = append(halfBusy, failed(at, at, "busy"), served(at, at))
	}
	outage := []Request{failed(20, 30, "deadline"), failed(25, 35, "deadline"), served(38, 40)}
	one := func(at time.Duration, code string) []Request { return []Request{failed(at, at+1, code)} }
	const hidden, unwell = "had failed for 10s", "did not say"
	for name, c := range map[string]struct {
		History
		want string
	}{
		"a quiet night":            {story(Planned, []Request{served(11, 12), served(48, 49)}), ""},
		"busy in planned work":     {story(Planned, one(20, "busy")), "error busy"},
		"another episode's error":  {story(Planned, one(5, "busy")), ""},
		"busy in a spike":          {story(Overload, one(20, "busy")), ""},
		"busy after a spike":       {story(Overload, one(51, "busy"), span(20, 60)), "error busy"},
		"a timeout in a spike":     {story(Overload, one(20, "deadline")), "error deadline"},
		"an error before recovery": {story(Fault, one(59, "deadline"), span(20, 60)), ""},
		"an error after recovery":  {story(Fault, one(62, "deadline"), span(20, 60)), "error deadline"},
		"an outage, told in time":  {story(Fault, outage, span(30, 40)), ""},
		"an outage, told late":     {story(Fault, outage, span(31, 40)), hidden},
		"an outage, cleared early": {story(Fault, outage, span(30, 37)), hidden},
		"rejections, told in time": {story(Overload, halfBusy, span(30, 40)), ""},
		"rejections, not told":     {story(Overload, halfBusy), hidden},
		"a slow recovery":          {story(Planned, nil, span(20, 169)), ""},
		"a late recovery":          {story(Planned, nil, span(20, 170)), unwell},
		"a relapse":                {story(Planned, nil, span(20, 60), span(65, 200)), unwell},
	} {
		expect(t, name, c.Judge(c.Episodes[0]), c.want)
	}
}

func TestPauses(t *testing.T) {
	got := pauses([]Request{served(1, 2), served(11, 12), served(10, 15), failed(20, 21, "busy"), served(24, 25), failed(30, 40, "deadline")})
	if want := []Span{span(1, 2), span(10, 12), span(12, 15), span(20, 25), span(30, 40)}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		events string
		usage  []float64
		want   string
	}{
		"a leak":               {"abba", []float64{100, 120, 140, 160}, "from 120 to 160"},
		"a leak and a restart": {"abba", []float64{100, 120, 160, 100}, "from 120 to 160"},
		"warming up":           {"abba", []float64{20, 100, 115, 120}, ""},
		"within the allowance": {"abba", []float64{10, 20, 30, 40}, ""},
		"a new kind of event":  {"abac", []float64{100, 100, 100, 200}, ""},
	} {
		var h History
		for i, event := range c.events {
			h.Episodes = append(h.Episodes, Episode{Event: string(event), Usage: map[Gauge]float64{{"disk", 50}: c.usage[i]}})
		}
		expect(t, name, h.Growth(), c.want)
	}
}

func TestReport(t *testing.T) {
	unaffected := Request{Span: span(22, 23), Client: "python", Group: "kv"}
	requests := []Request{served(1, 9), failed(20, 21, "busy"), failed(20, 21, "busy"), failed(21, 22, "deadline"), unaffected, served(24, 25)}
	got := story(Overload, requests, span(20, 56)).Report()
	for _, want := range []string{"| event | 1 | 5 | 1 | 2 | 5.0 s | 7 s |", "Growth was not judged"} {
		if !strings.Contains(got, want) {
			t.Errorf("the report lacks %q:\n%s", want, got)
		}
	}
}

func TestReportHasAPauseThatOutlastsItsEpisode(t *testing.T) {
	if got := story(Planned, []Request{failed(140, 150, "deadline"), served(209, 210)}).Report(); !strings.Contains(got, "| 60.0 s |") {
		t.Error(got)
	}
}
