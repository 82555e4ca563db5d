// Package compare runs the same workload and the same faults on several consensus engines
// and compares them: throughput, latency, cost, the time without answers after a fault, and
// lost writes. It knows no engine by name. Callers pass the contestants in, so your own
// engine can take part.
//
// Audience: authors of engines, and programs that measure them. Others run 'diarchy compare'.
//
// Every round of load ends with a [Verdict] on the history that its clients saw. The
// figures of an engine that lost writes do not count.
//
// The nodes may be spread over the sites of a [Layout]. [Recommend] turns a result into an answer,
// and an [Explanation] shows why engines differ.
//
// Read result.go first: it defines the result of a comparison, which report.json holds.
// Then read cluster.go, which defines what a contestant must implement. Package
// compare/internal/report makes the page with charts from a [Result] alone.
package compare
