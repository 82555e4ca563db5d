package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/spf13/cobra"
)

func tlsCommand(stdio) *cobra.Command {
	ca := parent(&cobra.Command{Use: "ca", Short: "Manage the cluster's certificate authority (CA)", Example: "  diarchy tls ca create"}, caCreateCommand())
	cert := parent(&cobra.Command{Use: "cert", Short: "Certificates of nodes and clients", Example: "  diarchy tls cert create n1"}, certCreateCommand())
	return parent(&cobra.Command{
		Use: "tls", Short: "Make certificates, and show those of the nodes",
		Example: "  diarchy tls ca create\n  diarchy tls cert create n1\n  diarchy tls status",
	}, ca, cert, tlsStatusCommand())
}

func caCreateCommand() *cobra.Command {
	var dir, name string
	var days int
	cmd := &cobra.Command{
		Use: "create", Short: "Make a certificate authority (CA): ca.pem and ca-key.pem",
		Long:    "Make the certificate authority that signs every certificate of a cluster. Keep\nca-key.pem away from the nodes, unless they issue their own certificates (tls.ca_key_file).",
		Example: "  diarchy tls ca create\n  diarchy tls ca create --dir secrets --days 3650",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if days < 1 {
				return usagef("--days %d: expected 1 or more", days)
			}
			out := caPair(dir)
			if err := certs.CreateCA(out, certs.CAOptions{Name: name, Valid: dayCount(days)}); err != nil {
				return err
			}
			return done(cmd, out, "wrote %s and %s; next: diarchy tls cert create NODE", out.Cert, out.Key)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", ".", "where to write the files")
	cmd.Flags().StringVar(&name, "name", "", "the CA's name in its certificate")
	cmd.Flags().IntVar(&days, "days", int(certs.CAValidity/dayCount(1)), "days until it expires")
	return cmd
}

func certCreateCommand() *cobra.Command {
	var dir, role string
	var dns, ips []string
	var days int
	cmd := &cobra.Command{
		Use: "create NAME", Short: "Make a certificate for a node or client: NAME.pem and NAME-key.pem",
		Long: "Make a certificate signed by the certificate authority in --dir. For a node, NAME is\nthe node's name, and --dns and --ip are the addresses that clients use to reach it\n(default: localhost).",
		Example: "  diarchy tls cert create n1 --dns n1.internal --ip 10.0.0.1\n" +
			"  diarchy tls cert create operator --role admin",
		Args: exactly("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if days < 1 {
				return usagef("--days %d: expected 1 or more", days)
			}
			o := certs.LeafOptions{Identity: certs.Identity{Role: certs.Role(role), Name: args[0]}, DNS: dns, Valid: dayCount(days)}
			for _, s := range ips {
				ip := net.ParseIP(s)
				if ip == nil {
					return usagef("--ip %q: expected an IP address", s)
				}
				o.IPs = append(o.IPs, ip)
			}
			if filepath.Base(args[0]) != args[0] {
				return usagef("NAME %q: expected a name, not a path; --dir says where to write", args[0])
			}
			out := certs.Pair{Cert: filepath.Join(dir, args[0]+".pem"), Key: filepath.Join(dir, args[0]+"-key.pem")}
			err := certs.CreateLeaf(caPair(dir), out, o)
			switch {
			case errors.Is(err, fs.ErrNotExist):
				return fmt.Errorf("%w (--dir must hold the certificate authority; 'diarchy tls ca create' makes one)", err)
			case err != nil:
				return err
			}
			return done(cmd, out, "wrote %s and %s for %s", out.Cert, out.Key, o.Identity)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", ".", "directory of ca.pem and ca-key.pem; the new files go there too")
	cmd.Flags().StringVar(&role, "role", string(certs.RoleNode), "who it is for: node, client or admin")
	cmd.Flags().StringSliceVar(&dns, "dns", nil, "a host name that clients use; may be repeated")
	cmd.Flags().StringSliceVar(&ips, "ip", nil, "an address that clients use; may be repeated")
	cmd.Flags().IntVar(&days, "days", int(certs.LeafValidity/dayCount(1)), "days until it expires")
	return cmd
}

func caPair(dir string) certs.Pair {
	return certs.Pair{Cert: filepath.Join(dir, "ca.pem"), Key: filepath.Join(dir, "ca-key.pem")}
}

func dayCount(n int) time.Duration { return time.Duration(n) * 24 * time.Hour }
