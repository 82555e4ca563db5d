package cli

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

func debugCommand(stdio) *cobra.Command {
	var seconds int
	cmd := targetFlags(&cobra.Command{
		Use: "debug FILE", Short: "Collect status, metrics, logs and profiles of all nodes in one file",
		Long: "Write a bundle (.tar.gz) for the analysis of a problem. It has the status, metrics,\n" +
			"settings, newest log lines and profiles of every node that answers. index.txt in it\n" +
			"describes the files, and names the nodes that did not answer. The bundle has no\n" +
			"tokens, keys or passwords, and no commands, results or state of state machines.\n\n" +
			"It needs an administrator's token, and must reach the client ports of the nodes, or a load balancer.\n" +
			"If FILE is -, the bundle goes to standard output.",
		Example: "  diarchy debug bundle.tar.gz\n  diarchy debug bundle.tar.gz --seconds 30 --timeout 1m\n  diarchy debug - > bundle.tar.gz",
		Args:    exactly("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if seconds < 0 || seconds > 60 {
				return usagef("--seconds %d: expected 0 to 60", seconds)
			}
			if f, ok := rawOutput(cmd).(*os.File); ok && args[0] == "-" && term.IsTerminal(int(f.Fd())) {
				return usagef("standard output is a terminal: redirect it to a file, and run 'kubectl exec' or 'docker exec' without -t")
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				one, err := t.at(t.addr) // so that the node that calls itself "self" can be reached at t.addr
				if err != nil {
					return err
				}
				defer one.Close()
				nodes, err := one.Nodes(ctx)
				if err != nil {
					return err
				}
				return deliverBundle(cmd, args[0], one.debugParts(ctx, nodes, seconds))
			})
		},
	})
	cmd.Flags().IntVar(&seconds, "seconds", 5, "how long to profile the nodes' use of the processor; 0 for not at all")
	return cmd
}

// deliverBundle writes to a new file, or to standard output if the path is "-". It names the nodes that are missing.
func deliverBundle(cmd *cobra.Command, path string, parts []debugPart) error {
	missing := []string{}
	for _, p := range parts {
		if p.err != nil {
			missing = append(missing, fmt.Sprintf("%s: %v", p.node, p.err))
		}
	}
	text := strings.Join(missing, "; ")
	if len(missing) == len(parts) {
		return fmt.Errorf("no node gave its part: %s", text)
	}
	if path == "-" {
		if text != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: the bundle lacks %s\n", text)
		}
		return packBundle(rawOutput(cmd), "bundle", parts)
	}
	if err := writeBundle(path, parts); err != nil {
		return err
	}
	if text != "" {
		text = "; without " + text
	}
	return done(cmd, map[string]any{"file": path, "missing": missing}, "wrote %s%s", path, text)
}

// debugIndex describes the files of a node, in alphabetical order.
const debugIndex = `A bundle of 'diarchy debug'. Each node has a directory with these files:

  config.txt      the settings, without secrets and without plugins' arguments
  cpu.pprof       where the processor's time went: go tool pprof cpu.pprof
  errors.txt      files that could not be made; only if there are any
  goroutines.txt  what the node's goroutines do or wait for
  heap.pprof      what uses the memory: go tool pprof heap.pprof
  log.jsonl       the newest log lines, without the output of state machines
  metrics.txt     the metrics, as Prometheus reads them
  status.json     the node and its replicas
  version.txt     the build and the system

`

func writeBundle(path string, parts []debugPart) (err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("write the bundle: %w", err)
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			_ = os.Remove(path)
		}
	}()
	return packBundle(f, strings.TrimSuffix(strings.TrimSuffix(filepath.Base(path), ".gz"), ".tar"), parts)
}

// packBundle writes a .tar.gz with all files in the directory root.
func packBundle(w io.Writer, root string, parts []debugPart) error {
	zipped := gzip.NewWriter(w)
	out := tar.NewWriter(zipped)
	index := &strings.Builder{}
	index.WriteString(debugIndex)
	for _, p := range parts {
		if p.err != nil {
			fmt.Fprintf(index, "%s: did not answer: %v\n", p.node, p.err)
			continue
		}
		if err := copyPart(out, root+"/"+filepath.Base(p.node), p.data); err != nil {
			return err
		}
		fmt.Fprintf(index, "%s: answered\n", p.node)
	}
	header := &tar.Header{Name: root + "/index.txt", Mode: 0o600, Size: int64(index.Len()), ModTime: time.Now().Truncate(time.Second)}
	if err := out.WriteHeader(header); err != nil {
		return err
	}
	if _, err := io.WriteString(out, index.String()); err != nil {
		return err
	}
	return errors.Join(out.Close(), zipped.Close())
}

// copyPart copies a node's files into a directory of the bundle.
func copyPart(out *tar.Writer, dir string, part []byte) error {
	in := tar.NewReader(bytes.NewReader(part))
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("its answer is damaged: %w", err)
		}
		h.Name = dir + "/" + filepath.Base(h.Name)
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
}
