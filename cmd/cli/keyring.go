package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/discovery"
	"github.com/spf13/cobra"
)

func keyringCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "keyring", Short: "Show which gossip keys each node has, while they are being changed",
		Long: "Show which gossip keys each node has. Keys are in the file gossip.encrypt_file, which\n" +
			"nodes reload when it changes. To change the key, add the new one to every node's\n" +
			"file, then remove the old one. Keys are shown by the beginning of their SHA-256\n" +
			"hashes; \"plain\" stands for gossip without encryption.",
		Example: "  diarchy keyring\n  diarchy keyring -o json",
		Args:    exactly(),
		RunE:    withMembers(printKeyring),
	})
}

func tlsStatusCommand() *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "status", Short: "Show each node's certificate, and the CAs that it trusts",
		Long: "Show when each node's certificate expires, which CA signed it, and which\n" +
			"CAs the node trusts. To replace the CA, add the new one to every\n" +
			"node's ca_file, then replace the certificates, then remove the old CA.\n" +
			"Authorities are shown by the beginning of their SHA-256 fingerprints.",
		Example: "  diarchy tls status --addr https://n1.internal:7960 --ca-file ca.pem",
		Args:    exactly(),
		RunE:    withMembers(printCertificates),
	})
}

func keysOf(m *pb.PoolMember) []string { return m.GetGossipKeys() }

func trustedBy(m *pb.PoolMember) []string { return m.GetCertificate().GetTrusted() }

func printKeyring(cmd *cobra.Command, members []*pb.PoolMember) error {
	type row struct {
		Name   string   `json:"name"`
		Status string   `json:"status"`
		Keys   []string `json:"keys"`
	}
	value, rows := []row{}, [][]string{}
	for _, m := range members {
		value = append(value, row{m.GetName(), m.GetStatus(), notNil(keysOf(m))})
		rows = append(rows, []string{m.GetName(), m.GetStatus(), orDash(strings.Join(keysOf(m), " "))})
	}
	if err := table(cmd, value, []string{"NODE", "STATUS", "KEYS"}, rows); err != nil || jsonOutput(cmd) {
		return err
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "\n%s\n", keyringAdvice(spreadOf(members, keysOf)))
	return err
}

func printCertificates(cmd *cobra.Command, members []*pb.PoolMember) error {
	type row struct {
		Name             string   `json:"name"`
		Status           string   `json:"status"`
		Expires          string   `json:"expires"`
		Authority        string   `json:"authority"`
		AuthorityExpires string   `json:"authority_expires"`
		Trusted          []string `json:"trusted"`
	}
	value, rows := []row{}, [][]string{}
	for _, m := range members {
		c := m.GetCertificate()
		r := row{m.GetName(), m.GetStatus(), dateOf(c.GetExpires()), c.GetAuthority(), dateOf(c.GetAuthorityExpires()), notNil(c.GetTrusted())}
		value = append(value, r)
		rows = append(rows, []string{r.Name, r.Status, orDash(r.Expires), orDash(r.Authority), orDash(r.AuthorityExpires), orDash(strings.Join(r.Trusted, " "))})
	}
	headings := []string{"NODE", "STATUS", "EXPIRES", "SIGNED BY", "WHICH EXPIRES", "TRUSTS"}
	if err := table(cmd, value, headings, rows); err != nil || jsonOutput(cmd) {
		return err
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "\n%s\n", tlsAdvice(members))
	return err
}

// dateOf returns the date of a time in Unix seconds, or "" for 0.
func dateOf(unix int64) string {
	if unix == 0 {
		return ""
	}
	return time.Unix(unix, 0).Format(time.DateOnly)
}

// spread describes which nodes have which gossip keys, or which nodes trust which
// certificate authorities. Keys and authorities are identified by short names.
type spread struct {
	// "everywhere" has the names that all answering nodes reported, and "partly" the other names.
	everywhere, partly []string
	// For each name, "missing" has the nodes that lack it. "silent" has the nodes that
	// reported no names.
	missing map[string][]string
	silent  []string
}

func spreadOf(members []*pb.PoolMember, names func(*pb.PoolMember) []string) spread {
	s := spread{missing: map[string][]string{}}
	var all []string
	for _, m := range members {
		if len(names(m)) == 0 {
			s.silent = append(s.silent, m.GetName())
		}
		all = append(all, names(m)...)
	}
	slices.Sort(all)
	for _, name := range slices.Compact(all) {
		for _, m := range members {
			if len(names(m)) > 0 && !slices.Contains(names(m), name) {
				s.missing[name] = append(s.missing[name], m.GetName())
			}
		}
		if len(s.missing[name]) == 0 {
			s.everywhere = append(s.everywhere, name)
		} else {
			s.partly = append(s.partly, name)
		}
	}
	return s
}

// keyringAdvice says which keys can be removed.
func keyringAdvice(s spread) string {
	var b strings.Builder
	switch n := len(s.everywhere); {
	case n == 0:
		b.WriteString("No key is on every node, and nodes without a common key do not see each other.\nAdd one key to every node's gossip.encrypt_file.")
	case n > 1:
		fmt.Fprintf(&b, "Every node has %s. You can remove all of them but one.", strings.Join(s.everywhere, " and "))
	case len(s.partly) > 0:
		fmt.Fprintf(&b, "Keep %s on every node until every node has another key.", s.everywhere[0])
	case s.everywhere[0] == discovery.Plain:
		b.WriteString("Gossip is not encrypted.")
	default:
		b.WriteString("Every node has the same key.")
	}
	for _, name := range s.partly {
		fmt.Fprintf(&b, "\n%s is not on %s.", name, strings.Join(s.missing[name], ", "))
	}
	if len(s.silent) > 0 {
		fmt.Fprintf(&b, "\nNot known: %s. Before you remove a key, give these nodes one that stays.", strings.Join(s.silent, ", "))
	}
	return b.String()
}

// tlsAdvice says which authorities all nodes trust, and which nodes have certificates
// signed by these authorities.
func tlsAdvice(members []*pb.PoolMember) string {
	s := spreadOf(members, trustedBy)
	if len(s.silent) == len(members) {
		return "The nodes do not use TLS."
	}
	signed := map[string][]string{}
	for _, m := range members {
		if by := m.GetCertificate().GetAuthority(); by != "" {
			signed[by] = append(signed[by], m.GetName())
		}
	}
	var b strings.Builder
	for _, name := range s.everywhere {
		fmt.Fprintf(&b, "Every node trusts %s, which has signed the certificates of %s.\n", name, cmp.Or(strings.Join(signed[name], ", "), "no node"))
	}
	for _, name := range s.partly {
		fmt.Fprintf(&b, "%s is not trusted by %s: use no certificate signed by it yet.\n", name, strings.Join(s.missing[name], ", "))
	}
	if len(s.silent) > 0 {
		fmt.Fprintf(&b, "Not known: %s.\n", strings.Join(s.silent, ", "))
	}
	return strings.TrimSpace(b.String())
}
