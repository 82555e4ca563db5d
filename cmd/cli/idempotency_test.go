//go:build unix

package cli

import (
	"os/exec"
	"strings"
	"testing"
)

func TestIdempotencyKeysAndTheirLimits_extended(t *testing.T) {
	t.Parallel()
	a := addresses(t, 3)
	start(t, []string{"TMPDIR=" + tempHere(t)}, "agent", "-dev", "-gossip-bind="+a[0], "-peer-bind="+a[1], "-client-bind="+a[2])
	ready(t, a[2])
	for _, step := range []struct {
		line string
		exit int
		want string
	}{
		{"kv cas seat 0 ada --idempotency-key claim", 0, "revision 1"},
		{"kv delete seat --idempotency-key cancel", 0, "revision 1"},
		{"kv cas seat 0 ada --idempotency-key claim", 0, "duplicate: "},
		{"kv get seat", 1, "is not there"},
		{"kv delete seat --idempotency-key cancel -o json", 0, `"duplicate":true`},
		{"kv put seat bob --idempotency-key claim", 1, "that earlier command was executed, as number 1"},
		{"kv put seat bob --idempotency-key cancel -o json", 1, `"index":2`},
		{"kv put seat bob --idempotency-key=", 2, "1 to 255 bytes"},
		{"kv delete --prefix s --idempotency-key all", 2, "is for a single key"},
		{"kv txn 'if absent n then add n 10' --idempotency-key txn", 0, "10 (revision"},
		{"kv txn 'if absent n then add n 10' --idempotency-key txn", 0, "10 (revision"},
		{"group limits kv", 0, "new keys a second that this sustains: 277 ("},
		{"group limits kv --keys 9000 -o json", 0, `"keys_per_second":2.5`},
		{"group limits kv --keys 3 --key-retention 2h", 0, "idempotency keys: 3, each kept for 2h0m0s; it holds 3"},
		{"propose kv 'add n 1' --idempotency-key add", 1, "diarchy group limits kv --keys N"},
		{"group limits kv --keys 0", 2, "must be above 0"},
		{"group limits kv --keys 10", 0, "idempotency keys: 10, each kept for 2h0m0s"},
		{"propose kv 'add n 1' --idempotency-key add", 0, "11 (revision"},
		{"propose kv 'add n 1' --idempotency-key add", 0, "11 (revision"},
	} {
		args, err := shellWords(step.line + " --timeout 1m --addr " + a[2])
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(binary, args...)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != step.exit || !strings.Contains(strings.ReplaceAll(string(out), `": `, `":`), step.want) {
			t.Fatalf("%s: %v: %s\nexpected the exit code %d and %q", step.line, err, out, step.exit, step.want)
		}
	}
}

func TestRateOfKeysIsRoundedDown(t *testing.T) {
	for rate, want := range map[float64]string{1e7: "10000000", 277.8: "277", 9.99: "9.9", 2: "2", 0.5: "0.5", 0.29: "0.29", 3.0 / 7200: "0.00041"} {
		if got := roundedDown(rate); got != want {
			t.Errorf("%v: %s, want %s", rate, got, want)
		}
	}
}
