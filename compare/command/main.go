package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/spf13/pflag"
)

// Main is the whole main function of a program that compares engines. The keys of the map are
// the engines' names. All nodes run in this process. The exit code is 0 for success, 1 if an
// engine gave wrong answers or lost writes or if the comparison failed, and 2 for a malformed
// command line.
func Main(engines map[string]engine.Driver) {
	ctx, stop := Interruptible(context.Background())
	err := run(ctx, engines, os.Args, os.Stdout, os.Stderr)
	stop()
	var usage *UsageError
	switch {
	case err == nil || errors.Is(err, pflag.ErrHelp):
		return
	case errors.As(err, &usage):
		fmt.Fprintf(os.Stderr, "Error: %v\n--help shows all flags\n", err)
		os.Exit(2)
	case !errors.Is(err, ErrBroken): // ErrBroken has been printed
		fmt.Fprintln(os.Stderr, "Error:", err)
	}
	os.Exit(1)
}

// sameSignal is the time within which a second signal counts as a copy of the first. For example,
// timeout(1) sends a signal to this process and again to its process group.
var sameSignal = 300 * time.Millisecond

// Interruptible returns a context that the first signal cancels. The second signal ends the
// program, and its nodes with it.
func Interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	// The output may go to a program that exits early, such as head. SIGPIPE would then end this
	// process before it has deleted the nodes' data.
	signal.Ignore(syscall.SIGPIPE)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // under nohup the comparison goes on
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(ctx, signals...)
	context.AfterFunc(ctx, func() { time.AfterFunc(sameSignal, stop) })
	return ctx, stop
}

func run(ctx context.Context, engines map[string]engine.Driver, args []string, out, say io.Writer) error {
	f := &Flags{}
	fs := pflag.NewFlagSet(filepath.Base(args[0]), pflag.ContinueOnError)
	fs.SetOutput(say)
	f.Add(fs, slices.Sorted(maps.Keys(engines)))
	fs.BoolVar(&f.JSON, "json", false, "print the result as JSON")
	err := fs.Parse(args[1:])
	switch {
	case errors.Is(err, pflag.ErrHelp):
		return err
	case err != nil:
		return usagef("%v", err)
	case fs.NArg() > 0:
		return usagef("unexpected argument %q: expected only flags", fs.Arg(0))
	}
	f.Command = args
	if err := f.Fill(); err != nil {
		return err
	}
	for _, name := range f.Engines {
		x, err := inProcess(engines, name)
		if err != nil {
			return err
		}
		f.Contestants = append(f.Contestants, x)
	}
	return f.Run(ctx, out, say, false)
}

// inProcess parses "NAME" or "NAME:KEY=VALUE+KEY=VALUE".
func inProcess(engines map[string]engine.Driver, name string) (compare.Contestant, error) {
	driver, rest, _ := strings.Cut(name, ":")
	d, ok := engines[driver]
	if !ok {
		return compare.Contestant{}, usagef("--engines: no engine %q: expected %s", driver, strings.Join(slices.Sorted(maps.Keys(engines)), ", "))
	}
	p := compare.InProcess{Name: name, Driver: d, Options: map[string]string{}}
	for _, option := range strings.FieldsFunc(rest, func(c rune) bool { return c == '+' }) {
		key, value, ok := strings.Cut(option, "=")
		if !ok {
			return compare.Contestant{}, usagef("--engines %s: %q: expected KEY=VALUE", name, option)
		}
		p.Options[key] = value
	}
	if d.Check != nil {
		if err := d.Check("", p.Options); err != nil {
			return compare.Contestant{}, usagef("--engines %s: %v", name, err)
		}
	}
	return p.Contestant(), nil
}
