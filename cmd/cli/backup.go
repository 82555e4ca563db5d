package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/app/backupjobs"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/release"
)

const backupLong = `Save and restore whole clusters: one file has all groups, their settings and the access
rules. 'diarchy group snapshot' saves and restores a single group.

FILE is a file, - for standard input or output, or s3://BUCKET/PREFIX/NAME. A directory or
s3://BUCKET/PREFIX means the newest complete backup in it, and for 'save' a new file there.
If it has backups of several clusters, name the file, or for 'restore' and 'verify' the --cluster.
With --config-file, FILE may be left out: it is the destination in the node's backup block.

S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL for servers other
than Amazon's, unless --config-file has these settings. To use a cloud role instead of keys,
set DIARCHY_BACKUP_S3_USE_ROLE=true.`

func backupCommand(io stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backup", Short: "Save and restore whole clusters", Long: backupLong,
		Example: "  diarchy backup save cluster.backup\n  diarchy backup restore cluster.backup",
	}
	parent(cmd, backupSaveCommand(io), backupListCommand(io), backupInspectCommand(io), backupVerifyCommand(io), backupRestoreCommand(io),
		backupChooseCommand(), backupSQLiteCommand(), backupFromSQLiteCommand())
	configFlag(cmd.PersistentFlags())
	return targetFlags(cmd)
}

func configFlag(fs *pflag.FlagSet) {
	fs.StringArrayP("config-file", "c", nil, "configuration of a node, whose backup block says where backups are")
}

// backupPlace is where a command reads or writes backups.
type backupPlace struct {
	location   string
	s3         backup.S3Options
	recipients []string
	cluster    string // whose backups; "" if the command line does not say
}

// placeOf returns the place that the argument or the configuration names.
func placeOf(cmd *cobra.Command, args []string) (backupPlace, error) {
	var p backupPlace
	if files, _ := cmd.Flags().GetStringArray("config-file"); len(files) > 0 {
		c, problems := configtext.Load(configtext.Sources{Paths: files, Environ: os.Environ(), Known: clientVariables})
		if err := problems.Err(); err != nil {
			return p, fmt.Errorf("the configuration is invalid:\n%w", err)
		}
		p = backupPlace{location: c.Backup.To, s3: backupjobs.S3Options(c.Backup), recipients: c.Backup.Recipients}
	} else if text := os.Getenv("DIARCHY_BACKUP_S3_USE_ROLE"); text != "" {
		var err error
		if p.s3.UseRole, err = strconv.ParseBool(text); err != nil {
			return p, usagef("DIARCHY_BACKUP_S3_USE_ROLE: expected true or false")
		}
	}
	if len(args) > 0 {
		p.location = args[0]
	}
	p.s3.TempDir = workDir()
	if backup.IsS3(p.location) && backup.CheckBucket(p.location) != nil { // not quoted: it may have keys in it
		return p, usagef("no bucket can have this name: expected s3://BUCKET/PREFIX, without keys")
	}
	if p.location == "" {
		return p, usagef("'%s' needs FILE, or --config-file with a backup block", cmd.CommandPath())
	}
	if p.cluster, _ = cmd.Flags().GetString("cluster"); p.cluster != "" && (!isStore(p.location) || strings.HasSuffix(p.location, ".backup")) {
		return p, usagef("--cluster chooses among the backups in a place, and %s is none", p.location)
	}
	return p, nil
}

// workDir returns a directory for temporary files; "" means the system's temporary
// directory. The container image has no such directory, so there workDir returns the node's
// data directory.
func workDir() string {
	if info, err := os.Stat(os.TempDir()); err == nil && info.IsDir() {
		return ""
	}
	return os.Getenv("DIARCHY_DATA_DIR")
}

// isStore reports whether a location can have many backups.
func isStore(location string) bool {
	info, err := os.Stat(location)
	return backup.IsS3(location) || err == nil && info.IsDir()
}

func backupSaveCommand(stdio) *cobra.Command {
	var recipients []string
	var plain bool
	cmd := &cobra.Command{
		Use: "save [FILE]", Short: "Save all groups of the cluster into one file",
		Long: "Save all groups of the cluster into one file. The file appears only when it is written.\n" +
			"Each group is saved as it is at some moment meanwhile. If a group cannot be saved, the\n" +
			"others are, and the command fails. --timeout limits how long a group may take to begin.\n\n" +
			"The file is encrypted for the cluster's backup.recipients, unless --recipient or --config-file\n" +
			"names others, or --plain is given.",
		Example: "  diarchy backup save cluster.backup\n  diarchy backup save /mnt/backups\n  diarchy backup save s3://backups/prod --recipient age1…\n  diarchy backup save -c /etc/diarchy/node.hcl",
		Args:    between(nil, []string{"FILE"}),
	}
	cmd.Flags().StringArrayVarP(&recipients, "recipient", "r", nil, "encrypt for this public key of age-keygen; may be repeated")
	cmd.Flags().BoolVar(&plain, "plain", false, "do not encrypt, even if the cluster encrypts its backups")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if plain && len(recipients) > 0 {
			return usagef("--plain and --recipient exclude each other")
		}
		p, err := placeOf(cmd, args)
		if err != nil {
			return err
		}
		if len(recipients) == 0 && !plain {
			recipients = p.recipients
		}
		o := backup.SaveOptions{Release: release.This().Long(), TempDir: workDir()}
		if o.Recipients, err = backup.ParseRecipients(recipients); err != nil {
			return usagef("--recipient %s", err)
		}
		return follow(cmd, func(ctx context.Context, t *target) error {
			if len(o.Recipients) == 0 && !plain {
				if err := useClusterRecipients(ctx, t, &o); err != nil {
					return err
				}
			}
			if p.location != "-" {
				return saveBackup(ctx, cmd, t, p, o, plain)
			}
			sum, err := backup.Save(ctx, clusterClient{t}, rawOutput(cmd), o)
			if err != nil {
				return err
			}
			return sum.Missing()
		})
	}
	return cmd
}

// saveBackup saves the cluster into a store or a file.
func saveBackup(ctx context.Context, cmd *cobra.Command, t *target, p backupPlace, o backup.SaveOptions, plain bool) error {
	s, path := backup.Store(&singleFile{Dir: backup.Dir(filepath.Dir(p.location)), path: p.location}), p.location
	if isStore(p.location) {
		var err error
		if s, err = backup.OpenStore(p.location, p.s3); err != nil {
			return err
		}
	} else if err := checkAbsent(path); err != nil {
		return err
	}
	// The nodes that have recipients may be down, or run a release that does not report them.
	if len(o.Recipients) == 0 && !plain && backup.IsEncrypted(ctx, s) {
		return fmt.Errorf("the newest backup at %s is encrypted, and no node names a recipient: %s", p.location, chooseEncryption)
	}
	f, sum, err := backup.SaveTo(ctx, clusterClient{t}, s, o)
	if err != nil {
		return err
	}
	if missing := sum.Missing(); missing != nil {
		return fmt.Errorf("%s lacks a part of the cluster:\n%w", s.Location(f.Name), missing)
	}
	return done(cmd, map[string]any{"file": s.Location(f.Name), "size": f.Size, "groups": sum.Saved},
		"%d groups (%s) are in %s", len(sum.Saved), bytesText(f.Size), s.Location(f.Name))
}

func backupListCommand(stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [PLACE]", Short: "List the backups in a directory or an S3 bucket; needs no running node",
		Long:    "List the backups in a directory or an S3 bucket, and the times to which its continuous backup\ncan restore each group. With -o json it lists the backups, or with --continuous those times.",
		Example: "  diarchy backup list /mnt/backups\n  diarchy backup list -c /etc/diarchy/node.hcl", Args: between(nil, []string{"PLACE"}),
	}
	onlySpans := cmd.Flags().Bool("continuous", false, "list only the times of the continuous backup")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p, err := placeOf(cmd, args)
		if err != nil {
			return err
		}
		if err := backup.Describe(p.location); err != nil {
			return err
		}
		s, err := backup.OpenStore(p.location, p.s3)
		if err == nil && !*onlySpans {
			err = printFiles(cmd, s)
		}
		if err != nil || !*onlySpans && jsonOutput(cmd) {
			return err
		}
		spans, err := spansOf(cmd.Context(), s)
		if err != nil || !*onlySpans && len(spans) == 0 {
			return err
		} else if !*onlySpans {
			fmt.Fprintln(cmd.OutOrStdout(), "\nThe continuous backup has these times, for 'diarchy backup restore --until':")
		}
		return printSpans(cmd, spans)
	}
	return cmd
}

func printFiles(cmd *cobra.Command, s backup.Store) error {
	files, err := s.List(cmd.Context())
	if err != nil {
		return err
	}
	rows := [][]string{}
	for i, f := range files {
		files[i].Name = s.Location(f.Name)
		complete := "yes"
		if !f.Complete {
			complete = "no"
		}
		loaded := cmp.Or(map[backup.Load]string{backup.Loaded: "yes", backup.Unloadable: "no", backup.Empty: "no data"}[f.Load], "not tried")
		rows = append(rows, []string{files[i].Name, f.Taken.Format(time.RFC3339), f.Cluster, bytesText(f.Size), complete, loaded})
	}
	if dir, ok := s.(backup.Dir); ok {
		for _, other := range dir.Others() {
			fmt.Fprintln(cmd.ErrOrStderr(), "not listed:", other)
		}
	}
	return table(cmd, append([]backup.File{}, files...), []string{"FILE", "TAKEN", "CLUSTER", "SIZE", "COMPLETE", "LOADED"}, rows)
}

// identityFlag adds the flag for private keys. The returned function reads them.
func identityFlag(cmd *cobra.Command) func() ([]backup.Identity, error) {
	files := cmd.Flags().StringArrayP("identity", "i", nil, "file of age-keygen with the private key; may be repeated")
	return func() ([]backup.Identity, error) {
		var out []backup.Identity
		for _, f := range *files {
			ids, err := backup.ReadIdentities(f)
			if err != nil {
				return nil, err
			}
			out = append(out, ids...)
		}
		return out, nil
	}
}

// openCluster opens a backup of a cluster. Standard input is copied to a temporary file,
// because a backup is read twice.
func openCluster(cmd *cobra.Command, args []string) (io.ReadSeekCloser, string, error) {
	p, err := placeOf(cmd, args)
	if err != nil {
		return nil, "", err
	}
	if p.location != "-" {
		f, name, err := backup.OpenFile(cmd.Context(), p.location, p.s3, p.cluster)
		if warning := backup.WarnOfMark(cmd.Context(), name, p.s3); err == nil && warning != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
		}
		return f, name, err
	}
	f, err := os.CreateTemp(workDir(), "diarchy-*.partial")
	if err != nil {
		return nil, "", err
	}
	_, err = io.Copy(f, cmd.InOrStdin())
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	tmp := &temporary{f}
	if err != nil {
		return nil, "", errors.Join(fmt.Errorf("read the backup: %w", err), tmp.Close())
	}
	return tmp, "standard input", nil
}

func backupInspectCommand(stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "inspect [FILE]", Short: "Check a backup of a cluster and list its groups; needs no running node",
		Example: "  diarchy backup inspect cluster.backup\n  diarchy backup inspect /mnt/backups --identity key.txt", Args: between(nil, []string{"FILE"}),
	}
	keysOf := identityFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		keys, err := keysOf()
		if err != nil {
			return err
		}
		f, name, err := openCluster(cmd, args)
		if err != nil {
			return err
		}
		defer f.Close()
		sum, cluster, err := backup.Inspect(f, keys)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		rows := [][]string{}
		for i, r := range sum.Saved {
			g := sum.Contents.Groups[i]
			problem := r.Error
			if r.Destroyed {
				problem = "destroyed while the backup was taken"
			} else if problem == "" && r.NoProgram != "" {
				problem = "without its program: " + r.NoProgram
			} else if problem == "" && r.Unloadable != "" {
				problem = "has failed its trial: " + r.Unloadable
			} else if r.NotTried != "" {
				problem = "not tried: " + r.NotTried
			}
			rows = append(rows, []string{r.Name, g.Engine, g.Machine, fmt.Sprint(r.Number), bytesText(r.Bytes), orDash(problem)})
		}
		if !jsonOutput(cmd) {
			fmt.Fprintf(cmd.OutOrStdout(), "%s: taken %s by release %s\ncluster %s\n\n", name, sum.Taken.Format(time.RFC3339), sum.Release, orDash(cluster))
		}
		value := map[string]any{"file": name, "cluster": cluster, "taken": sum.Taken, "release": sum.Release, "groups": sum.Saved, "settings": sum.Contents.Groups}
		return table(cmd, value, []string{"GROUP", "ENGINE", "MACHINE", "LAST COMMAND", "SIZE", "PROBLEM"}, rows)
	}
	return cmd
}

func backupVerifyCommand(stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify [FILE]", Short: "Prove that a backup can be restored",
		Long: "Read a whole backup, and restore each group in it into a temporary group of the running\n" +
			"cluster, to compare its state with the backup. No other group changes. The temporary\n" +
			"groups are named backup-verify-… and have one replica.\n\n" +
			"If the destination has a continuous backup, also read all its objects, and let a node play each\n" +
			"group to its end, and restore the result in the same way. With --until, only play the\n" +
			"groups up to there, and restore those states.",
		Example: "  diarchy backup verify cluster.backup\n  diarchy backup verify -c /etc/diarchy/node.hcl --identity key.txt", Args: between(nil, []string{"FILE"}),
	}
	var o backup.RestoreOptions
	untilFlags(cmd)
	cmd.Flags().StringArrayVar(&o.Only, "group", nil, "verify only this group; may be repeated")
	signAgainFlag(cmd)
	anyVersionFlag(cmd, &o.AnyVersion)
	keysOf := identityFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return restoreWith(cmd, args, keysOf, o, restoreWay{backup.Verify, backup.VerifyUntil, true})
	}
	return cmd
}

func backupRestoreCommand(stdio) *cobra.Command {
	var o backup.RestoreOptions
	cmd := &cobra.Command{
		Use: "restore [FILE]", Short: "Restore a cluster, or some of its groups",
		Long: "Restore a cluster from a backup. On a new cluster this creates all groups with their\n" +
			"settings, and loads their data. If the backup has access rules, it needs --access or\n" +
			"--no-access. Groups that have data already are kept, so it is safe to run the command\n" +
			"again after an interruption. It exits with 0 only if each group was restored from this\n" +
			"backup, now or by an earlier run.\n\n" +
			"--group restores only some groups. --confirm replaces the data of a group that has some.\n" +
			"Its leader saves that data first. If it cannot, the restore needs --i-accept-loss.\n\n" +
			"--until restores from the continuous backup: each group gets its own last command up to\n" +
			"that time. --as restores one group under another name, beside the one that runs.\n" +
			"A destination that has a continuous backup needs --until, or the name of one of its files.",
		Example: "  diarchy backup restore cluster.backup --access\n  diarchy backup restore -c /etc/diarchy/node.hcl --identity key.txt --no-access\n" +
			"  diarchy backup restore cluster.backup --group orders --confirm orders\n" +
			"  diarchy backup restore s3://backups/prod --group orders --until 2027-01-05T14:31:00Z --as orders-before",
		Args: between(nil, []string{"FILE"}),
	}
	cmd.Flags().StringArrayVar(&o.Only, "group", nil, "restore only this group; may be repeated")
	cmd.Flags().StringArrayVar(&o.Replace, "confirm", nil, "replace the data of this group; may be repeated")
	cmd.Flags().StringVar(&o.As, "as", "", "with --until: restore the one --group under this name")
	discardUnsavedFlag(cmd, &o.AcceptLoss)
	untilFlags(cmd)
	signAgainFlag(cmd)
	anyVersionFlag(cmd, &o.AnyVersion)
	inheritAccessFlag(cmd, &o.InheritAccess)
	keysOf, accessOf := identityFlag(cmd), restoreAccessFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Access, err = accessOf(len(o.Only) == 0 || slices.Contains(o.Only, service.SystemGroup)); err != nil {
			return err
		}
		if o.As != "" && !cmd.Flags().Changed("until") {
			return usagef("--as needs --until, and a continuous backup")
		}
		return restoreWith(cmd, args, keysOf, o, restoreWay{backup.Restore, backup.RestoreUntil, false})
	}
	return cmd
}

func anyVersionFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "any-version", false, "load the data even if a newer version of the group's state machine wrote it")
}

func signAgainFlag(cmd *cobra.Command) {
	cmd.Flags().String("key", "", "sign the backup's deployed builds again with this SSH key, if the nodes no longer allow theirs")
	oldSignersFlag(cmd)
}

// A restoreWay restores or verifies: a file, or a moment of the continuous backup.
type restoreWay struct {
	file   func(context.Context, backup.Cluster, io.ReadSeeker, backup.RestoreOptions) ([]backup.Outcome, error)
	moment func(context.Context, backup.PlayingCluster, backup.Moment, backup.RestoreOptions) ([]backup.Outcome, error)
	// both: without --until it takes all that a place has.
	both bool
}

// A restoreSource is a file or a moment.
type restoreSource struct {
	name string
	run  func(context.Context, clusterClient, backup.RestoreOptions) ([]backup.Outcome, error)
}

// open returns what the command line names. The caller must call the function.
func (way restoreWay) open(cmd *cobra.Command, args []string, keys []backup.Identity) (sources []restoreSource, closeFile func(), _ error) {
	p, err := placeOf(cmd, args)
	if err != nil {
		return nil, nil, err
	}
	closeFile = func() {}
	continuous, files := true, false
	if until, _ := cmd.Flags().GetString("until"); until == "" && !way.both && cmd.Flags().Changed("line") {
		return nil, nil, usagef("--line needs --until")
	} else if until == "" {
		continuous, files = hasArchive(cmd.Context(), p)
		if continuous && !way.both {
			return nil, nil, usagef("%s has a continuous backup, whose newest commands are in no backup file: "+
				"add --until latest, or name a file of 'diarchy backup list'; nothing was restored", p.location)
		}
		files, continuous = files || !continuous || !way.both, continuous && way.both
	}
	if continuous {
		m, err := momentOf(cmd.Context(), cmd, p, keys)
		if err != nil {
			return nil, nil, err
		}
		sources = append(sources, restoreSource{"the continuous backup in " + p.location, func(ctx context.Context, c clusterClient, o backup.RestoreOptions) ([]backup.Outcome, error) {
			return way.moment(ctx, c, m, o)
		}})
	}
	if !files {
		return sources, closeFile, nil
	}
	file, name, err := openCluster(cmd, args)
	if err != nil {
		return nil, nil, err
	}
	return slices.Insert(sources, 0, restoreSource{name, func(ctx context.Context, c clusterClient, o backup.RestoreOptions) ([]backup.Outcome, error) {
		return way.file(ctx, c, file, o)
	}}), func() { _ = file.Close() }, nil
}

// restoreWith restores or verifies a backup, and prints what became of each group.
func restoreWith(cmd *cobra.Command, args []string, keysOf func() ([]backup.Identity, error), o backup.RestoreOptions, way restoreWay) error {
	var err error
	if key, _ := cmd.Flags().GetString("key"); key != "" {
		if o.Sign, err = resignerOf(cmd, key); err != nil {
			return err
		}
	}
	o.TempDir = workDir()
	if o.Keys, err = keysOf(); err != nil {
		return err
	}
	if !jsonOutput(cmd) {
		o.Done = func(g backup.Outcome) {
			line := fmt.Sprintf("%-9s %s", g.Result, g.Name)
			if g.Why != "" {
				line += ": " + strings.ReplaceAll(g.Why, "\n", "; ")
			}
			fmt.Fprintln(cmd.OutOrStdout(), line)
		}
	}
	sources, closeFile, err := way.open(cmd, args, o.Keys)
	if err != nil {
		return err
	}
	defer closeFile()
	return follow(cmd, func(ctx context.Context, t *target) (err error) {
		out := []backup.Outcome{}
		for _, s := range sources {
			fmt.Fprintln(cmd.ErrOrStderr(), "reading", s.name)
			more, failure := clusterClient{t}.restoreFrom(ctx, s, o)
			if out = append(out, more...); failure != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", s.name, failure))
			}
		}
		if jsonOutput(cmd) {
			printJSON(cmd.OutOrStdout(), withCluster(cmd, out))
		}
		t.reportRewound(ctx, cmd, restoredGroups(out)...)
		if err != nil {
			return err
		}
		return backup.CheckOutcomes(out)
	})
}
