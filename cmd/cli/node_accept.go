package cli

import (
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
	"github.com/spf13/cobra"
)

const nodeAcceptLong = `Accept a clone or an old image of a node as the real node, with all its replicas.

A node whose virtual machine was cloned, or reverted to an image, has forgotten what it has
acknowledged since. The other nodes notice that, and its replicas stay closed. While its
groups have their quorum, 'diarchy group replace GROUP NODE NODE' loses nothing.

This command is for when they have not, as when all nodes were put back to their images.
Stop the node, run the command on its data directory, and start the node. Its groups may
then lose commands that were acknowledged after the copy was made. The other nodes follow
this directory once the original no longer runs, and refuse the original from then on.`

func nodeAcceptCommand() *cobra.Command {
	var dir string
	var accept bool
	cmd := &cobra.Command{
		Use: "accept", Short: "Accept a clone or an old image of a node as the real node", Long: nodeAcceptLong,
		Example: "  diarchy node accept --data-dir data/n3 --i-accept-loss",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return usagef("'%s' needs --data-dir, the directory of the stopped node", cmd.CommandPath())
			}
			if !accept {
				return engine.ErrDenied.Because("nothing was changed: the node's groups may lose commands that were acknowledged after " +
					"the copy was made; to accept that, repeat with --i-accept-loss")
			}
			name, err := framework.AcceptDataDir(storage.OS, dir)
			if err != nil {
				return err
			}
			return done(cmd, map[string]string{"accepted": name}, "%s counts as node %s from now on: start the node", dir, name)
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "the stopped node's data directory")
	cmd.Flags().BoolVar(&accept, "i-accept-loss", false, "accept the directory, although acknowledged writes may be lost")
	return cmd
}
