package cli

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/spf13/cobra"
)

func debugCommand(stdio) *cobra.Command {
	var seconds int
	cmd := targetFlags(&cobra.Command{
		Use: "debug FILE", Short: "Collect status, metrics, logs and profiles of all nodes in one file",
		Long: "Write a bundle (.tar.gz) for the analysis of a problem. It has the status, metrics,\n" +
			"settings, newest log lines and profiles of every node that answers. index.txt in it\n" +
			"describes the files, and names the nodes that did not answer. The bundle has no\n" +
			"tokens, keys or passwords, and no commands, results or state of state machines.\n\n" +
			"It needs an administrator's token, and must reach the client ports of the nodes.",
		Example: "  diarchy debug bundle.tar.gz\n  diarchy debug bundle.tar.gz --seconds 30 --timeout 1m",
		Args:    exactly("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if seconds < 0 || seconds > 60 {
				return usagef("--seconds %d: expected 0 to 60", seconds)
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				one, err := t.at(t.addr) // so that the node that calls itself "self" is the one at t.addr
				if err != nil {
					return err
				}
				defer one.Close()
				nodes, err := one.Nodes(ctx)
				if err != nil {
					return err
				}
				parts := one.debugParts(ctx, nodes, seconds)
				if err := writeBundle(args[0], parts); err != nil {
					return err
				}
				missing := []string{}
				for _, p := range parts {
					if p.err != nil {
						missing = append(missing, fmt.Sprintf("%s: %v", p.node, p.err))
					}
				}
				if len(missing) == len(parts) {
					return errors.Join(fmt.Errorf("no node gave its part: %s", strings.Join(missing, "; ")), os.Remove(args[0]))
				}
				text := ""
				if len(missing) > 0 {
					text = "; without " + strings.Join(missing, "; ")
				}
				return done(cmd, map[string]any{"file": args[0], "missing": missing}, "wrote %s%s", args[0], text)
			})
		},
	})
	cmd.Flags().IntVar(&seconds, "seconds", 5, "how long to profile the nodes' use of the processor; 0 for not at all")
	return cmd
}

// debugPart is one node's part of the bundle: a tar archive, or the reason why it is
// missing.
type debugPart struct {
	node string
	data []byte
	err  error
}

// debugParts asks all nodes at once.
func (t *target) debugParts(ctx context.Context, nodes []*pb.NodeInfo, seconds int) []debugPart {
	parts := make([]debugPart, len(nodes))
	cluster := "" // stays so while the cluster forms: there is no id to check
	for _, n := range nodes {
		if n.GetSelf() && n.GetCluster() != pb.NoCluster {
			cluster = n.GetCluster()
		}
	}
	var all sync.WaitGroup
	for i, n := range nodes {
		all.Go(func() {
			addr := n.GetClientAddr()
			if n.GetSelf() {
				addr = t.addr
			}
			parts[i].node = cmp.Or(n.GetName(), n.GetId())
			parts[i].data, parts[i].err = t.debugPart(ctx, cluster, addr, seconds)
		})
	}
	all.Wait()
	return parts
}

func (t *target) debugPart(ctx context.Context, cluster, addr string, seconds int) ([]byte, error) {
	if addr == "" {
		return nil, errors.New("its client address is not known")
	}
	return t.getIn(ctx, cluster, addr, fmt.Sprintf("/v1/debug?seconds=%d", seconds))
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
	zipped := gzip.NewWriter(f)
	out := tar.NewWriter(zipped)
	root := strings.TrimSuffix(strings.TrimSuffix(filepath.Base(path), ".gz"), ".tar")
	index := &strings.Builder{}
	index.WriteString(debugIndex)
	for i := range parts {
		p := &parts[i]
		if p.err == nil {
			p.err = copyPart(out, root+"/"+filepath.Base(p.node), p.data)
		}
		if p.err == nil {
			fmt.Fprintf(index, "%s: answered\n", p.node)
		} else {
			fmt.Fprintf(index, "%s: did not answer: %v\n", p.node, p.err)
		}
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
