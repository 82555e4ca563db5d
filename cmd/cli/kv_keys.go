package cli

import (
	"encoding/base64"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// keyJSON is a key in JSON, which cannot carry bytes that are not UTF-8. As in the HTTP API, only
// one field is set.
type keyJSON struct {
	Key       string `json:"key,omitempty"`
	KeyBase64 []byte `json:"key_base64,omitempty"`
}

func keyJSONOf(key string) keyJSON {
	if utf8.ValidString(key) {
		return keyJSON{Key: key}
	}
	return keyJSON{KeyBase64: []byte(key)}
}

// keyBase64Flag lets the commands below 'kv' take keys as -o json prints them.
func keyBase64Flag(kv *cobra.Command) {
	wanted := kv.PersistentFlags().Bool("key-base64", false, "KEY, PREFIX and --after are in base64, like key_base64 of -o json")
	kv.PersistentPreRunE = func(cmd *cobra.Command, args []string) (err error) {
		switch {
		case !*wanted || cmd == kv:
			return nil
		case cmd.Name() == "txn":
			return usagef(`--key-base64 is not for transactions: write such a key as "bin\xfe", or in JSON as key_base64`)
		case len(args) > 0:
			if args[0], err = keyFromBase64(args[0]); err != nil { // RunE gets the same slice
				return err
			}
		}
		if after := cmd.Flags().Lookup("after"); after != nil {
			key, err := keyFromBase64(after.Value.String())
			if err != nil {
				return err
			}
			return after.Value.Set(key)
		}
		return nil
	}
}

func keyFromBase64(text string) (string, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return "", usagef("--key-base64: %q is not base64", text)
	}
	return string(key), nil
}

// keyArgument returns a key as the user must type it into this command line.
func keyArgument(cmd *cobra.Command, key string) string {
	if wanted, _ := cmd.Flags().GetBool("key-base64"); wanted {
		return base64.StdEncoding.EncodeToString([]byte(key))
	}
	quoted := strconv.Quote(key)
	if !strings.ContainsAny(quoted, "\\$`!") {
		return quoted
	}
	return "$'" + strings.ReplaceAll(quoted[1:len(quoted)-1], "'", `\'`) + "'"
}
