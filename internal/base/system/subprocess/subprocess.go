// Package subprocess runs a short command from the configuration, without a shell, and with limits on its time and output.
package subprocess

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// Split splits a command line at spaces outside of single or double quotes.
func Split(s string) ([]string, error) {
	var args []string
	var word strings.Builder
	var quote rune
	inWord := false
	for _, r := range s {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '\'' || r == '"':
			quote, inWord = r, true
		case r == ' ' || r == '\t':
			if inWord {
				args, inWord = append(args, word.String()), false
				word.Reset()
			}
		default:
			inWord = true
			word.WriteRune(r)
		}
	}
	if quote != 0 {
		return nil, fmt.Errorf("a %c is not closed", quote)
	}
	if inWord {
		args = append(args, word.String())
	}
	if len(args) == 0 || args[0] == "" {
		return nil, errors.New("expected a command")
	}
	return args, nil
}

// Output returns a command's standard output. Its errors name the program and quote the beginning of its standard
// error. They never have its arguments or its standard output, which may be secret.
func Output(ctx context.Context, args []string, timeout time.Duration, bytesMax int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	out, complaint := &headBuffer{max: bytesMax}, &headBuffer{max: 1 << 10}
	cmd.Stdout, cmd.Stderr = out, complaint
	cmd.WaitDelay = time.Second
	ownProcessGroup(cmd)
	err := cmd.Run()
	switch {
	case ctx.Err() != nil && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, fmt.Errorf("%s did not finish within %v and was killed", args[0], timeout)
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // it has succeeded, and left a child behind
		if said := strings.TrimSpace(string(complaint.kept)); said != "" {
			return nil, fmt.Errorf("%s: %w: %s", args[0], err, said)
		}
		return nil, fmt.Errorf("%s: %w", args[0], err)
	case out.over:
		return nil, fmt.Errorf("%s printed more than %d bytes", args[0], bytesMax)
	}
	return out.kept, nil
}

// headBuffer keeps the first max bytes written to it and drops the rest. It must not
// have a ReadFrom method: io.Copy would use that and bypass the limit.
type headBuffer struct {
	kept []byte
	max  int
	over bool
}

func (b *headBuffer) Write(p []byte) (int, error) {
	room := b.max - len(b.kept)
	b.over = b.over || len(p) > room
	b.kept = append(b.kept, p[:min(len(p), room)]...)
	return len(p), nil
}
