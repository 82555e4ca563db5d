package hunt

import (
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"time"

	"github.com/diarchy/diarchy/internal/lab/cputime"
)

const (
	samplePause = 250 * time.Millisecond
	// blockedSamplesMax is how often in a row a run may be found with nothing to do. That is never
	// so for long, because simulated time passes whenever all its goroutines wait.
	blockedSamplesMax = 400
	// mostOutput is the size at which a trace is taken to be endless.
	mostOutput = 256 << 20
	// mostMemory is far more than a run needs. Beyond it, a worker ends before it harms the computer.
	mostMemory = 2 << 30
	// stoppedPrefix begins the line in which a watchdog says why it ends its worker.
	stoppedPrefix = "\nstopped by the watchdog: "
)

// silentCPUMax is the CPU time that a run may use without output. A whole run takes a few seconds.
var silentCPUMax = time.Minute

// A sample is the state of a worker at one moment.
type sample struct {
	outputBytes int64
	cpu         time.Duration
	isRunnable  bool // a goroutine is waiting for the processor
}

// A watchdog decides whether a run hangs. Time that the run waits for a processor never counts.
type watchdog struct {
	progress       sample // when the output last grew
	blockedSamples int
}

// observe returns why the run must be stopped, or "".
func (w *watchdog) observe(s sample) string {
	switch {
	case s.outputBytes > w.progress.outputBytes:
		*w = watchdog{progress: s}
	case s.isRunnable:
		w.blockedSamples = 0
	default:
		w.blockedSamples++
	}
	switch {
	case s.outputBytes > mostOutput:
		return fmt.Sprintf("the run has written more than %d MiB", mostOutput>>20)
	case s.cpu-w.progress.cpu > silentCPUMax:
		return fmt.Sprintf("the run has written nothing for %v of CPU time", silentCPUMax)
	case w.blockedSamples > blockedSamplesMax:
		return "the run is blocked on something outside the simulation"
	}
	return ""
}

// takeSample returns the state of this worker, and the size of its heap.
func takeSample() (s sample, heapBytes uint64) {
	figures := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(figures)
	cpu, err := cputime.Used()
	// Where CPU time is unknown, a run that spins counts as blocked.
	s = sample{cpu: cpu, isRunnable: err == nil && figures[1].Value.Uint64() > 0}
	if info, err := os.Stdout.Stat(); err == nil {
		s.outputBytes = info.Size()
	}
	return s, figures[0].Value.Uint64()
}

// watch ends this worker, with the stacks of its goroutines, if its run hangs or takes too much memory.
// A worker has GOMAXPROCS=1, so a goroutine that has work is runnable while this one runs.
func watch() {
	var w watchdog
	for range time.Tick(samplePause) {
		s, heapBytes := takeSample()
		if heapBytes > mostMemory {
			debug.SetTraceback("all")
			panic(fmt.Sprintf("the run uses more than %d MiB of memory", mostMemory>>20))
		}
		if why := w.observe(s); why != "" {
			fmt.Println(stoppedPrefix + why)
			_ = pprof.Lookup("goroutine").WriteTo(os.Stdout, 2)
			os.Exit(1)
		}
	}
}
