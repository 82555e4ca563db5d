package agent

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const oldToken, newToken = "the-first-token-of-this-test", "another-token-that-replaces-it"

func TestReplacedTokenNeedsNoSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := write(t, t.TempDir()+"/token", oldToken)
		_, send := alone(t, fmt.Sprintf("client { token_file = %q }", file))
		ask := func(token string) int {
			return statusOn(t, send("GET /v1/groups HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+token+"\r\n\r\n"))
		}
		write(t, file, newToken)
		eventually.True(t, "the new token works", func() bool { return ask(newToken) == http.StatusOK })
		if status := ask(oldToken); status != http.StatusUnauthorized {
			t.Errorf("the old token gets %d", status)
		}
		write(t, file, "# "+newToken)
		eventually.True(t, "the withdrawn token is told to retry", func() bool { return ask(newToken) == http.StatusServiceUnavailable })
		if status := ask(""); status != http.StatusUnauthorized {
			t.Errorf("while the file has no token, a request without one gets %d", status)
		}
		write(t, file, newToken)
		eventually.True(t, "the token works again", func() bool { return ask(newToken) == http.StatusOK })
	})
}
