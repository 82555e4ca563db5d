package cli

import (
	"bytes"
	"errors"
	"os"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/plugins/verify"
)

// readCorpus returns the commands in the file of --corpus, or none if that flag is empty.
func readCorpus(path string) (commands [][]byte, _ error) {
	if path == "" {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, usagef("--corpus: %v", err)
	}
	if text, err = textfile.Decode(text); err == nil {
		commands, err = verify.ReadCorpus(bytes.NewReader(text))
	}
	if err == nil && len(commands) == 0 {
		err = errors.New("it holds no command")
	}
	if err != nil {
		return nil, usagef("--corpus %s: %v", path, err)
	}
	return commands, nil
}
