package hunt

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

// variable is the environment variable with the options.
const variable = "CLUSTERSIM"

const usage = variable + ` takes these options, with spaces between them:
  seeds=7  seeds=1-50  run these seeds (default 1-4); seeds=1000- has no end, and needs time
  time=10m             run one seed after the other for so long
  file=PATH            replay the run in a failure's file
  repeat=10            run each plan so many times, each time with another schedule
  exact=on             fail if runs cannot replay exactly (default: warn)
  exact=off            use Go's unchanged runtime, which preempts goroutines; runs do not replay
  verify=3             run the first 3 seeds twice, and fail if a digest differs; implies exact=on
  kinds=a,b            draw only these kinds of steps, written as in power-cut
  without=a,b          draw all kinds but these
  shrink=30s           the time for shortening a failure's steps (default 1m); 0 turns it off
  keep=failures        write a file for every failure, not only for the first of each check
  keep=all             write a file for every run, also if it passes
  known=fail           count an excused failure at once, without a second run
  workers=2            so many runs at once (default: one for each core)
  dir=PATH             where the files go; with time, also the totals and the next seed
Put an option that has a space in double quotes, as in "dir=my runs".`

// options say what to run; see usage.
type options struct {
	first, last     uint64
	time, shrink    time.Duration
	file, dir       string
	repeat, workers int
	kinds, without  []string
	keep            string
	knownFail       bool
	exact           exactness
	verify          int
}

// exactness says whether the workers are built with the overlay of package replay.
type exactness string

const (
	exactIfPossible exactness = ""
	exactOn         exactness = "on"
	exactOff        exactness = "off"
)

func parseOptions(text string) (options, error) {
	o := options{first: 1, last: 4, shrink: time.Minute, repeat: 1, workers: runtime.GOMAXPROCS(0)}
	r := csv.NewReader(strings.NewReader(text))
	r.Comma = ' '
	lines, err := r.ReadAll()
	if err != nil {
		return o, fmt.Errorf("%s=%s: %w\n%s", variable, text, err, usage)
	}
	given := map[string]bool{}
	for _, word := range slices.Concat(lines...) {
		if word == "" {
			continue
		}
		name, value, _ := strings.Cut(word, "=")
		if err := o.set(name, value); err != nil {
			return o, fmt.Errorf("%s: %w\n%s", word, err, usage)
		}
		given[name] = true
	}
	if o.verify > 0 {
		o.exact = cmp.Or(o.exact, exactOn)
	}
	switch {
	case o.verify > 0 && o.exact == exactOff:
		return o, errors.New("only exact runs can be verified: leave out exact=off, or add verify=0")
	case given["file"] && (given["seeds"] || given["time"] || given["kinds"] || given["without"]):
		return o, errors.New("a file has its own plan: leave out seeds, time, kinds and without")
	case o.last == math.MaxUint64 && !given["time"]:
		return o, errors.New("these seeds have no end: name the last one, or add a time, as in time=10m")
	case given["file"]:
		o.last = o.first
	case given["time"] && !given["seeds"]:
		o.last = math.MaxUint64
	}
	return o, nil
}

func (o *options) set(name, value string) (err error) {
	switch name {
	case "seeds":
		o.first, o.last, err = parseSeeds(value)
	case "time":
		o.time, err = parseDuration(value, time.Millisecond)
	case "shrink":
		o.shrink, err = parseDuration(value, 0)
	case "file":
		o.file = value
	case "dir":
		o.dir = value
	case "repeat":
		o.repeat, err = parseCount(value, 1)
	case "workers":
		o.workers, err = parseCount(value, 1)
	case "kinds":
		o.kinds = strings.Split(value, ",")
	case "without":
		o.without = strings.Split(value, ",")
	case "keep":
		o.keep, err = value, oneOf(value, "failures", "all")
	case "exact":
		o.exact, err = exactness(value), oneOf(value, string(exactOn), string(exactOff))
	case "verify":
		o.verify, err = parseCount(value, 0)
	case "known":
		o.knownFail, err = true, oneOf(value, "fail")
	default:
		return errors.New("there is no such option")
	}
	if value == "" {
		return errors.New("the value is missing")
	}
	return err
}

func parseSeeds(text string) (first, last uint64, err error) {
	from, to, isRange := strings.Cut(text, "-")
	first, err = strconv.ParseUint(from, 10, 63)
	switch last = first; {
	case err == nil && isRange && to == "":
		last = math.MaxUint64
	case err == nil && isRange:
		last, err = strconv.ParseUint(to, 10, 63)
	}
	if err != nil || last < first {
		return 0, 0, errors.New("give a number, or a range from the lower to the higher")
	}
	return first, last, nil
}

func parseDuration(text string, least time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least {
		return 0, errors.New("give a time such as 90s or 2h")
	}
	return d, nil
}

func parseCount(text string, least int) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < least {
		return 0, fmt.Errorf("give a number from %d", least)
	}
	return n, nil
}

func oneOf(value string, allowed ...string) error {
	if !slices.Contains(allowed, value) {
		return fmt.Errorf("the value must be %s", strings.Join(allowed, " or "))
	}
	return nil
}

// choose returns the kinds that the options allow. If they name a few, each is drawn more
// often, or most runs would have no step.
func (o options) choose(all []plan.Kind) ([]plan.Kind, error) {
	var names []string
	var chosen []plan.Kind
	for _, k := range all {
		name := slug(k.Name)
		names = append(names, name)
		if slices.Contains(o.kinds, name) {
			k.OneIn = min(k.OneIn, (len(o.kinds)+1)/2)
		} else if o.kinds != nil {
			continue
		}
		if !slices.Contains(o.without, name) {
			chosen = append(chosen, k)
		}
	}
	for _, name := range slices.Concat(o.kinds, o.without) {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("no kind of step is called %q; choose from %s", name, strings.Join(names, ", "))
		}
	}
	return chosen, nil
}

// slug turns a name into one word, for options and the names of files.
func slug(name string) string {
	other := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }
	return strings.Join(strings.FieldsFunc(strings.ToLower(name), other), "-")
}
