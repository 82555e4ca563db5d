//go:build amd64 || arm64

package trampoline

import (
	"strconv"
	"syscall"
)

const orderKey = "DIARCHY_CONFINE_ORDER"

// The descriptors that the host passes.
const (
	reportFD  = 3 // a pipe, which is closed without a Report if the program was executed
	rulesetFD = 4
)

// An Order says what to execute. Without a Path it is a probe, which only reports whether that could work.
type Order struct {
	Parent     int                 // the host's PID
	Filter     []byte              // an array of struct sock_filter
	Credential *syscall.Credential // nil for the host's user
	Path       string
	Args, Env  []string
}

// Environ returns the whole environment of the trampoline.
func (o Order) Environ() []string {
	var ids []string
	if c := o.Credential; c != nil {
		for _, id := range append([]uint32{c.Uid, c.Gid}, c.Groups...) {
			ids = append(ids, strconv.FormatUint(uint64(id), 10))
		}
	}
	order := join(strconv.Itoa(o.Parent), string(o.Filter), join(ids...), o.Path, join(o.Args...), join(o.Env...))
	return []string{orderKey + "=" + order, "GOMAXPROCS=1"}
}

func parseOrder(text string) (o Order, ok bool) {
	fields := split(text)
	if len(fields) != 6 {
		return o, false
	}
	o = Order{Filter: []byte(fields[1]), Path: fields[3], Args: split(fields[4]), Env: split(fields[5])}
	var err error
	if o.Parent, err = strconv.Atoi(fields[0]); err != nil {
		return o, false
	}
	var ids []uint32
	for _, field := range split(fields[2]) {
		id, err := strconv.ParseUint(field, 10, 32)
		if err != nil {
			return o, false
		}
		ids = append(ids, uint32(id))
	}
	if len(ids) >= 2 {
		o.Credential = &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}
	}
	return o, len(o.Filter) > 0
}

// StepExec is the last step.
const StepExec = "exec"

// A Report has the step that has failed, or the result of a probe.
type Report struct {
	Step  string
	Errno syscall.Errno
	ABI   int // Landlock's version
}

func (r Report) encode() string { return join(r.Step, strconv.Itoa(int(r.Errno)), strconv.Itoa(r.ABI)) }

// ParseReport returns the zero Report for an empty text.
func ParseReport(text string) (r Report) {
	if fields := split(text); len(fields) == 3 {
		errno, _ := strconv.Atoi(fields[1]) // this program has written both
		r.ABI, _ = strconv.Atoi(fields[2])
		r.Step, r.Errno = fields[0], syscall.Errno(errno)
	}
	return r
}

func join(fields ...string) string {
	var text []byte
	for _, field := range fields {
		text = strconv.AppendQuote(text, field)
	}
	return string(text)
}

func split(text string) (fields []string) {
	for {
		quoted, err := strconv.QuotedPrefix(text)
		if err != nil {
			return fields
		}
		field, _ := strconv.Unquote(quoted) // QuotedPrefix has checked it
		fields, text = append(fields, field), text[len(quoted):]
	}
}
