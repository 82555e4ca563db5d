package tracing

import (
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

func TestSpansNameThePause(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	tracer := Tracer{tracer: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)).Tracer("test")}
	const parent = "00-0000000000000000000000000000000a-000000000000000b-"
	if tracer.Command(origin.Origin{Traceparent: parent + "00"}.In(t.Context())) != nil {
		t.Error("a command is traced that its caller has not sampled")
	}
	r := framework.CommandReport{Group: "shop", Kind: "read", Start: time.Now(), Total: 3 * time.Second}
	r.Pause = service.Pause{Cause: service.PauseDeploy, Took: 2 * time.Second}
	tracer.Command(origin.Origin{Traceparent: parent + "01"}.In(t.Context()))(r)
	spans := recorder.Ended()
	if len(spans) != 2 {
		t.Fatalf("%d spans", len(spans))
	}
	if s := spans[0]; s.Name() != "wait for deploy" || s.EndTime().Sub(s.StartTime()) != r.Pause.Took {
		t.Errorf("the span %q lasts from %v to %v", s.Name(), s.StartTime(), s.EndTime())
	}
	if got := spans[1].Attributes(); !slices.Contains(got, attribute.String("diarchy.waited_for", "deploy")) {
		t.Errorf("the read has the attributes %v", got)
	}
}
