// Package clientotel lets nodes continue a program's OpenTelemetry traces. It is a separate package, so that package
// client does not link OpenTelemetry.
//
//	client.New(client.Config{Addresses: addresses, Traceparent: clientotel.Traceparent})
//
// Audience: programs that use package client and OpenTelemetry.
package clientotel

import (
	"context"

	"go.opentelemetry.io/otel/trace"
)

// Traceparent implements client.Config.Traceparent.
func Traceparent(ctx context.Context) string {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsValid() {
		return ""
	}
	return "00-" + span.TraceID().String() + "-" + span.SpanID().String() + "-" + span.TraceFlags().String()
}
