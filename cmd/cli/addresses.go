package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/protocol/address"
	"github.com/spf13/cobra"
)

// givenAddresses returns the addresses of --addr or else DIARCHY_ADDR, as they are written.
func givenAddresses(cmd *cobra.Command) (list []string) {
	for a := range strings.SplitSeq(cmp.Or(setting(cmd, "addr", "DIARCHY_ADDR"), config.DefaultClient), ",") {
		list = append(list, strings.TrimSpace(a))
	}
	return list
}

// addressesOf returns the addresses of --addr or else DIARCHY_ADDR, each once, as HOST:PORT. The
// scheme is "" if none of them is a URL.
func addressesOf(cmd *cobra.Command) (addrs []string, scheme string, err error) {
	list := givenAddresses(cmd)
	for _, a := range list {
		s, hostPort, isURL := strings.Cut(a, "://")
		if !isURL {
			s, hostPort = scheme, a
		}
		hostPort = strings.TrimSuffix(hostPort, "/")
		if isURL {
			hostPort = address.WithPort(s, hostPort)
		}
		if _, port, err := net.SplitHostPort(hostPort); err != nil || port == "" || strings.ContainsAny(hostPort, "/@") || isURL && s != "http" && s != "https" {
			return nil, "", usagef("address %q: expected HOST:PORT, or the https://HOST:PORT that the agent prints; separate several by commas (flag --addr or DIARCHY_ADDR)", a)
		}
		if scheme != "" && s != scheme {
			return nil, "", usagef("addresses %q: expected http:// or https://, not both", strings.Join(list, ","))
		}
		scheme = s
		if !slices.Contains(addrs, hostPort) {
			addrs = append(addrs, hostPort)
		}
	}
	return addrs, scheme, nil
}

// oneAddress refuses several addresses, for a command whose effect depends on the node.
func oneAddress(cmd *cobra.Command, what string) error {
	addrs, _, err := addressesOf(cmd)
	if len(addrs) > 1 {
		return usagef("%s is about one node: choose one of %s with --addr", what, strings.Join(addrs, ", "))
	}
	return err
}

// nameNode says which of several nodes answers, for a command that describes one node.
func (t *target) nameNode(cmd *cobra.Command) {
	if len(t.addrs) > 1 {
		fmt.Fprintf(cmd.ErrOrStderr(), "On the node at %s:\n", t.addr)
	}
}

// namesItsCluster has the commands that change or destroy a group's code or data. Their cluster often comes from variables
// that a shell has kept, so the command line does not show it.
var namesItsCluster = []string{
	"deploy", "backup restore", "consumer delete", "consumer skip",
	"group accept", "group destroy", "group purge", "group rebuild", "group resolve", "group revert", "group snapshot restore", "group upgrade",
}

// The annotations in which nameCluster leaves its cluster, and their fields in JSON.
const (
	clusterField = "cluster"
	addressField = "address"
)

// nameCluster says which cluster a command of namesItsCluster is about to change. For JSON, see withCluster.
func (t *target) nameCluster(cmd *cobra.Command) {
	if noteCluster(cmd, t.ClusterID(), t.addr) && !jsonOutput(cmd) {
		fmt.Fprintf(cmd.ErrOrStderr(), "cluster %s at %s\n", cmp.Or(t.ClusterID(), "without an id"), t.addr)
	}
}

// nameUnreached is nameCluster for a connection that has failed, as with another cluster's token. The id may be unknown then.
func (t *target) nameUnreached(cmd *cobra.Command, err error) error {
	addrs := strings.Join(t.addrs, ",")
	if noteCluster(cmd, t.ClusterID(), addrs) && !strings.Contains(err.Error(), t.addr) {
		return fmt.Errorf("cluster at %s: %w", addrs, err)
	}
	return err
}

// noteCluster leaves the annotations for withCluster, and reports whether the command is one of namesItsCluster.
func noteCluster(cmd *cobra.Command, id, addr string) bool {
	if _, path, _ := strings.Cut(cmd.CommandPath(), " "); !slices.Contains(namesItsCluster, path) {
		return false
	}
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[clusterField], cmd.Annotations[addressField] = id, addr
	return true
}

// withCluster adds what nameCluster has found to an object for JSON, or to each object of a list.
func withCluster(cmd *cobra.Command, value any) any {
	if cmd.Annotations[addressField] == "" {
		return value
	}
	var text bytes.Buffer
	printJSON(&text, value)
	var list []json.RawMessage
	if json.Unmarshal(text.Bytes(), &list) == nil {
		named := make([]any, len(list))
		for i := range list {
			named[i] = withCluster(cmd, list[i])
		}
		return named
	}
	var fields map[string]json.RawMessage // so that large numbers stay exact
	if json.Unmarshal(text.Bytes(), &fields) != nil {
		return value
	}
	for _, name := range []string{clusterField, addressField} {
		fields[name], _ = json.Marshal(cmd.Annotations[name])
	}
	return fields
}

// nextAddressAfter is how long an address may be silent before the next one is tried as well.
const nextAddressAfter = 150 * time.Millisecond

// reachAny connects to the first address that answers, and makes it the target's node. The client
// keeps the other addresses, in case that node fails later.
func (t *target) reachAny(ctx context.Context) error {
	type attempt struct {
		*target
		i   int
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended, errs := make(chan attempt), make([]error, len(t.addrs))
	var first *target
	for next, running := 0, 0; running > 0 || first == nil && next < len(t.addrs); {
		var impatient <-chan time.Time
		if first == nil && next < len(t.addrs) {
			go func(i int) {
				other, err := t.at(slices.Concat(t.addrs[i:], t.addrs[:i])...)
				if err == nil {
					err = other.Connect(ctx)
				}
				ended <- attempt{other, i, err}
			}(next)
			next, running, impatient = next+1, running+1, time.After(nextAddressAfter)
		}
		select {
		case <-impatient:
		case a := <-ended:
			running--
			if errs[a.i] = a.err; a.err == nil && first == nil {
				first = a.target
				cancel()
			} else if a.target != nil {
				_ = a.Close() // it has no sessions
			}
		}
	}
	if first == nil {
		return fmt.Errorf("none of the %d addresses works: %w", len(errs), inOneLine(errs))
	}
	_ = t.Close()
	*t = *first
	return nil
}

// inOneLine is errors.Join with semicolons. The list must not be empty.
func inOneLine(errs []error) error {
	all := errs[0]
	for _, err := range errs[1:] {
		all = fmt.Errorf("%w; %w", all, err)
	}
	return all
}
