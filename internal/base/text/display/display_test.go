package display_test

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/text/display"
)

func TestTextCannotControlATerminal(t *testing.T) {
	for text, want := range map[string]string{
		"Müller 世界 \ufffd\n\tok": "Müller 世界 \ufffd\n\tok",
		"\x1b[31mred\a":          `\u001b[31mred\u0007`,
		"over\rwrite\x7f":        `over\u000dwrite\u007f`,
		"\u009b2J \u202eevil":    `\u009b2J \u202eevil`,
		"bin\xfe\x9b 世\xe4\xb8":  `bin\xfe\x9b 世\xe4\xb8`,
	} {
		if got := display.Text(text); got != want {
			t.Errorf("%q: %q, expected %q", text, got, want)
		}
		for cut := range len(text) {
			var got strings.Builder
			w := display.NewWriter(&got)
			fmt.Fprint(w, text[:cut])
			fmt.Fprint(w, text[cut:])
			if w.Flush(); got.String() != want {
				t.Errorf("%q cut at %d: %q, expected %q", text, cut, &got, want)
			}
		}
	}
	if got := display.Cell("a\tb\nc\x1b"); got != `a\tb\nc\u001b` {
		t.Errorf("a cell: %q", got)
	}
}

func TestJSONKeepsItsValue(t *testing.T) {
	const text = "\\\u009b\x7f\x1b\u202e\\"
	b, _ := json.Marshal(text)
	var got string
	if err := json.Unmarshal([]byte(display.Text(string(b))), &got); err != nil || got != text {
		t.Errorf("%q, %v", got, err)
	}
}

func TestTheProgramsOwnSecretsAreHidden(t *testing.T) {
	random, b := rand.NewChaCha8([32]byte{}), make([]byte, 32)
	for range 1000 {
		_, _ = random.Read(b)
		for _, secret := range []string{base64.StdEncoding.EncodeToString(b), base64.RawURLEncoding.EncodeToString(b)} {
			var s display.Secrets
			s.Add("--token-file=" + secret)
			const want = `open ` + display.Hidden + `: name "` + display.Hidden + `"…`
			if got := s.Hide(fmt.Sprintf("open %s: name %.20q…", secret, secret)); got != want {
				t.Fatalf("%s: %s", secret, got)
			}
		}
	}
}

func TestWhatIsHidden(t *testing.T) {
	for text, want := range map[string]string{
		"https://ann:pw@n1:7960":                   "https://ann:*@n1:7960",
		"ann:pw@n1:7960":                           "ann:*@n1:7960",
		"s3://KEY:a/long@password@bucket":          "s3://KEY:*@bucket",
		"AGE-SECRET-KEY-1QQQQQQQQQQQQQQQQ":         "AGE-SECRET-KEY-*",
		"q7Hn2LxVb9/TzR4mKc8WdYf3GsJp6AeU1oNiB5tX": "*",

		"-----BEGIN PRIVATE KEY-----\naaaaaaaaaaaaaaaa\nbbb=\n-----END": "-----BEGIN PRIVATE KEY-----\n*\n*\n-----END",

		"/tmp/tmp.YVAXucVKJV/o5/1-gossip.key":                 "",
		"plugin:orders@1.3.0":                                 "",
		"https://n1:7960,https://n2:7960":                     "",
		"/tmp/TestValidateFindsWhatStopsAnAgent1234567890/n1": "",
		"WIN-ABCDEF-production-node1":                         "",
		"3f2a91c0b0c6f3a1c13f2a91c0b0c6f3":                    "",
		"orders-of-the-customers-in-the-year-of-2020":         "",
	} {
		var s display.Secrets
		s.Add(text)
		if want == "" {
			want = text
		}
		if got := strings.ReplaceAll(s.Hide(text), display.Hidden, "*"); got != want {
			t.Errorf("%q: %q, expected %q", text, got, want)
		}
	}
}

func TestASecretOfAnyFormInPlaceOfItsFile(t *testing.T) {
	for name, hidden := range map[string]bool{
		"3f2a91c0b0c6f3a1c13f2a91c0b0c6f3": true, "hunter2": true, "correct horse battery": true,
		"tokn": false, "admin.token": false, "/etc/diarchy/token1": false,
	} {
		var s display.Secrets
		s.AddFileName(name)
		err := s.HideIn(&fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist})
		if strings.Contains(err.Error(), name) == hidden || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
