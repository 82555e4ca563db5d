// Package tracing sends OpenTelemetry traces of clients' commands. It is off unless the
// standard OTEL_ environment variables name a receiver.
//
// A trace has a span for the request and a span for the command. Below the command's span is
// a span for each stage: forward, replicate, wait and execute. Another names a pause, such as a deploy.
// The node that the client talks to sends all spans: the leader has told that node how long the stages took.
package tracing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// Tracer traces the requests of one node.
type Tracer struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
}

// Wanted reports whether the environment asks for traces. The default address of a receiver
// is never used: a variable must name the receiver.
func Wanted() bool {
	return !strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") &&
		cmp.Or(os.Getenv("OTEL_TRACES_EXPORTER"), "otlp") == "otlp" &&
		cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")) != ""
}

// Check returns an error if the environment asks for traces that cannot be sent.
func Check() error {
	protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL"), "http/protobuf")
	if Wanted() && protocol != "http/protobuf" {
		return fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL=%s is not supported: use http/protobuf, which receivers take on port 4318", protocol)
	}
	return nil
}

// New creates a tracer with the settings in the OTEL_ environment variables. Close it at the
// end. OpenTelemetry has one error handler for the whole process. New replaces it: from then on,
// the parameter "log" gets the errors of all tracers that cannot send their traces.
func New(ctx context.Context, node, version string, log *slog.Logger) (*Tracer, error) {
	if err := Check(); err != nil {
		return nil, err
	}
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("send traces: %w", err)
	}
	about, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "diarchy"), attribute.String("service.version", version), attribute.String("service.instance.id", node),
	), resource.WithFromEnv())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err), exporter.Shutdown(ctx))
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("traces are not sent", "err", err) }))
	p := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(about))
	return &Tracer{p, p.Tracer("github.com/diarchy/diarchy")}, nil
}

// Close sends the remaining spans.
func (t *Tracer) Close(ctx context.Context) error { return t.provider.Shutdown(ctx) }

// Request implements server.Config.Trace. If the request has a traceparent header, Request continues
// the trace that the header names. A stream gets no span of its own, because streams stay open for a
// long time.
func (t *Tracer) Request(r *http.Request, route string, stream bool) (*http.Request, func(status int)) {
	ctx := propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
	if stream {
		return r.WithContext(ctx), func(int) {}
	}
	ctx, span := t.tracer.Start(ctx, r.Method+" "+route, trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(
		attribute.String("http.request.method", r.Method), attribute.String("http.route", route)))
	return r.WithContext(ctx), func(status int) {
		span.SetAttributes(attribute.Int("http.response.status_code", status))
		if status >= http.StatusInternalServerError {
			span.SetStatus(codes.Error, "")
		}
		span.End()
	}
}

// Command implements framework.NodeConfig.Trace.
func (t *Tracer) Command(ctx context.Context) func(framework.CommandReport) {
	kind := trace.SpanKindInternal
	if parent := trace.SpanContextFromContext(ctx); !parent.IsValid() || parent.IsRemote() { // the request has no span, as on a stream
		kind = trace.SpanKindServer
		ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": origin.Of(ctx).Traceparent})
	}
	ctx, span := t.tracer.Start(ctx, "command", trace.WithSpanKind(kind))
	if !span.IsRecording() {
		return nil
	}
	return func(r framework.CommandReport) {
		end := r.Start.Add(r.Total)
		span.SetName(r.Kind + " " + r.Group)
		span.SetAttributes(attributesOf(&r)...)
		if r.Err != nil {
			span.SetStatus(codes.Error, string(engine.AsError(r.Err).Code))
		}
		if p := r.Pause; p.Cause != "" {
			resumed := r.Start.Add(max(p.Took, r.Total-r.Executing)) // only its length is known
			_, s := t.tracer.Start(ctx, "wait for "+string(p.Cause), trace.WithTimestamp(resumed.Add(-p.Took)))
			s.End(trace.WithTimestamp(resumed))
		}
		at, parent := r.Start, ctx
		if r.Leader != "" {
			forwarded, forward := t.tracer.Start(ctx, "forward", trace.WithTimestamp(r.Start), trace.WithAttributes(attribute.String("diarchy.leader", string(r.Leader))))
			defer forward.End(trace.WithTimestamp(end))
			at, parent = r.Start.Add(r.Forwarding()/2), forwarded // assume that the way to the leader takes as long as the way back
		}
		for _, stage := range []struct {
			name string
			took time.Duration
		}{{"replicate", r.Replicating}, {"wait", r.Waiting}, {"execute", r.Executing}} {
			if r.Replicating == 0 && r.Executing == 0 {
				break // no stages were measured: this was a read, or a command without a result
			}
			_, s := t.tracer.Start(parent, stage.name, trace.WithTimestamp(at))
			at = at.Add(stage.took)
			s.End(trace.WithTimestamp(at))
		}
		span.End(trace.WithTimestamp(end))
	}
}

func attributesOf(r *framework.CommandReport) []attribute.KeyValue {
	all := []attribute.KeyValue{attribute.String("diarchy.group", r.Group), attribute.String("diarchy.kind", r.Kind)}
	if r.Name != "" {
		all = append(all, attribute.String("diarchy.name", r.Name))
	}
	if r.Number != 0 {
		all = append(all, attribute.Int64("diarchy.number", int64(r.Number)))
	}
	if r.Caller != "" {
		all = append(all, attribute.String("diarchy.caller", r.Caller))
	}
	if r.Pause.Cause != "" {
		all = append(all, attribute.String("diarchy.waited_for", string(r.Pause.Cause)))
	}
	return all
}
