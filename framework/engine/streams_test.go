package engine

import (
	"fmt"
	"strings"
	"testing"
)

// The catalogue validates ids with ParseUUID, so the accepted forms and the error's text decide how old logs replay.
func TestFormsOfAUUID(t *testing.T) {
	const id = "00112233-4455-6677-8899-aabbccddeeff"
	for _, text := range []string{id, strings.ToUpper(id)} {
		if u, err := ParseUUID(text); u.String() != id || u[15] != 0xff || err != nil {
			t.Errorf("%s is %s, %v", text, u, err)
		}
	}
	for _, text := range []string{"", "{" + id + "}", "urn:uuid:" + id, strings.ReplaceAll(id, "-", ""), id[:35] + "g"} {
		if u, err := ParseUUID(text); u != (UUID{}) || fmt.Sprint(err) != fmt.Sprintf("not a UUID: %q", text) {
			t.Errorf("%s is %s, %v", text, u, err)
		}
	}
}
