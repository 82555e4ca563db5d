package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

func accessCommand(io stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "access", Short: "Decide which tokens and client certificates may do what",
		Long: "Decide which tokens and client certificates may do what. The rules are the same on all\n" +
			"nodes, and changes take effect at once. Everything that no rule allows is refused.\n" +
			"The tokens in client.token_file and client.readonly_token_file need no rules.",
		Example: "  diarchy access add billing --read orders\n  diarchy access list",
	}
	parent(cmd, accessAddCommand(io), accessChangeCommand(io), accessListCommand(io), accessRemoveCommand(io))
	return targetFlags(cmd)
}

const rulesHelp = `Each rule is a group's name, the beginning of names with a star ('orders-*'), or '*' for
all groups and the cluster itself. In groups that run the key-value state machine,
'orders:users/' means only the keys that begin with 'users/'; it needs no star. --admin
includes --write and --history, and each of these includes --read.

--history allows reading what may have been deleted: tails, exports, backups, recent commands,
and the changes and events from before the token was made.

--command 'orders:buy,cancel' and --query 'orders:price' allow only the named calls of a
state machine with typed handlers. --consume allows only fetching and acknowledging
events: 'orders' for all consumers of the group, 'orders:reporting' for one. --write on a
whole group includes all three, and --read includes --query.`

// ruleFlags adds the flags for access rules. The returned function reads the rules from the
// flags.
func ruleFlags(cmd *cobra.Command) func() ([]*pb.AccessRule, error) {
	flags := []struct {
		right  service.Right
		usage  string
		values []string
	}{
		{right: service.MayRead, usage: "a group, or GROUP:KEYS, that may be read"},
		{right: service.MayReadHistory, usage: "a group, or GROUP:KEYS, whose history may be read too"},
		{right: service.MayWrite, usage: "a group, or GROUP:KEYS, that may be written"},
		{right: service.MayAdmin, usage: "a group that may be administered"},
		{right: service.MayCommand, usage: "the commands that may be sent, as GROUP:NAME,NAME"},
		{right: service.MayQuery, usage: "the queries that may be sent, as GROUP:NAME,NAME"},
		{right: service.MayConsume, usage: "a group, or GROUP:CONSUMER, whose events may be consumed"},
	}
	for i, f := range flags {
		// StringSlice would split the values at commas, which keys may contain.
		cmd.Flags().StringArrayVar(&flags[i].values, string(f.right), nil, f.usage+"; may be repeated")
	}
	return func() ([]*pb.AccessRule, error) {
		var rules []*pb.AccessRule
		for _, f := range flags {
			for _, value := range f.values {
				rule, err := parseRule(cmd, f.right, value)
				if err != nil {
					return nil, err
				}
				rules = append(rules, rule)
			}
		}
		return rules, nil
	}
}

func parseRule(cmd *cobra.Command, right service.Right, rule string) (*pb.AccessRule, error) {
	groups, keys, limited := strings.Cut(rule, ":")
	switch {
	case service.AccessRule{Right: right}.IsNarrow():
		if keys == "" && (limited || right != service.MayConsume) {
			return nil, usagef("--%s %q has no names: write %s:NAME", right, rule, groups)
		}
	case limited && keys == "": // most likely "$GROUP:$PREFIX" with an unset variable
		return nil, usagef("--%s %q has no keys after the colon: add their beginning, or leave out the colon for the whole group", right, rule)
	case strings.Contains(keys, "*"):
		start, _, _ := strings.Cut(keys, "*")
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: --%s %q: in keys a star is an ordinary character; %q means all keys that begin with %q\n",
			right, rule, strings.TrimSuffix(groups+":"+start, ":"), start)
	}
	return &pb.AccessRule{Right: string(right), Groups: groups, Keys: keys}, nil
}

// rateFlag adds the flag for a rate limit. The returned function returns nil if it was not given.
func rateFlag(cmd *cobra.Command) func() *uint32 {
	limit := cmd.Flags().Uint32("rate-limit", 0, "the requests a second that each node takes from it; 0 is no limit")
	return func() *uint32 {
		if !cmd.Flags().Changed("rate-limit") {
			return nil
		}
		return limit
	}
}

func accessAddCommand(stdio) *cobra.Command {
	var certificate, file, replaces string
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Make a new token, or allow a client certificate, with rules",
		Long: "Make a new token with rules and print it. The cluster stores only the token's hash, so it\n" +
			"cannot be shown again. With --certificate, the rules are for a client certificate.\n\n" + rulesHelp,
		Example: "  diarchy access add billing --read orders --write 'orders:invoices/'\n" +
			"  diarchy access add shop --command orders:buy,cancel --query orders:price\n" +
			"  diarchy access add reports --consume orders:reporting\n" +
			"  diarchy access add prometheus --read '*' --save prometheus.token\n" +
			"  diarchy access add billing-2 --replaces billing --read orders --rate-limit 500\n" +
			"  diarchy access add ann --admin '*' --certificate ann",
		Args: exactly("NAME"),
	}
	rulesOf, rateOf := ruleFlags(cmd), rateFlag(cmd)
	cmd.Flags().StringVar(&replaces, "replaces", "", "the name of an access whose sessions and start time this one takes over; that one stays valid until it is removed")
	cmd.Flags().StringVar(&certificate, "certificate", "", "the name in a certificate of role client, or ROLE/NAME, instead of a token")
	cmd.Flags().StringVar(&file, "save", "", "write the token to this new file instead of printing it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rules, err := rulesOf()
		if err != nil {
			return err
		}
		if len(rules) == 0 {
			return usagef("'%s' needs at least one of --read, --history, --write, --admin, --command, --query and --consume", cmd.CommandPath())
		}
		a := &pb.Access{Name: args[0], Rules: rules, Owner: replaces, RateLimit: rateOf()}
		if certificate != "" {
			if file != "" {
				return usagef("--save is for tokens, and --certificate makes none")
			}
			if a.Certificate = certificate; !strings.Contains(certificate, "/") {
				a.Certificate = "client/" + certificate
			}
		}
		return call(cmd, func(ctx context.Context, t *target) error { return addAccess(ctx, cmd, t, a, file) })
	}
	return cmd
}

func addAccess(ctx context.Context, cmd *cobra.Command, t *target, a *pb.Access, file string) error {
	if a.GetCertificate() != "" {
		if err := t.AddAccess(ctx, a, ""); err != nil {
			return err
		}
		return done(cmd, map[string]string{"name": a.GetName(), "certificate": a.GetCertificate()}, "the certificate of %s has access %s", a.GetCertificate(), a.GetName())
	}
	token := client.NewToken()
	if file != "" {
		if err := saveToken(file, token); err != nil {
			return err
		}
	} else if err := protectOutput(cmd); err != nil {
		return err
	}
	if err := t.AddAccess(ctx, a, token); err != nil {
		if file != "" && client.HappenedOf(err) == client.No {
			err = errors.Join(err, os.Remove(file))
		}
		return err
	}
	if file != "" {
		return done(cmd, map[string]string{"name": a.GetName(), "file": file}, "wrote the token of %s to %s", a.GetName(), file)
	}
	return done(cmd, map[string]string{"name": a.GetName(), "token": token}, "%s", token)
}

// saveToken writes a new file that only its owner can read.
func saveToken(file, token string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("save the token: %w", err)
	}
	_, err = f.WriteString(token + "\n")
	return errors.Join(err, f.Sync(), f.Close())
}

func accessChangeCommand(stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "change NAME", Short: "Replace the rules or the rate limit of a token or certificate",
		Long:    "Replace all rules of a token or certificate, or its rate limit, or both. The token stays\nthe same, and so does what is not given.\n\n" + rulesHelp,
		Example: "  diarchy access change billing --read orders --read stock\n  diarchy access change billing --rate-limit 500",
		Args:    exactly("NAME"),
	}
	rulesOf, rateOf := ruleFlags(cmd), rateFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rules, err := rulesOf()
		if err != nil {
			return err
		}
		a, what := &pb.Access{Name: args[0], Rules: rules, RateLimit: rateOf()}, "rules"
		switch {
		case len(rules) == 0 && a.RateLimit == nil:
			return usagef("'%s' needs at least one of --read, --history, --write, --admin, --command, --query, --consume and --rate-limit", cmd.CommandPath())
		case len(rules) == 0:
			what = "rate limit"
		case a.RateLimit != nil:
			what = "rules and rate limit"
		}
		return call(cmd, func(ctx context.Context, t *target) error {
			if err := t.UpdateAccess(ctx, a); err != nil {
				return err
			}
			return done(cmd, map[string]string{"name": args[0]}, "access %s has the new %s", args[0], what)
		})
	}
	return cmd
}

func accessListCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the tokens and certificates with their rules",
		Example: "  diarchy access list\n  diarchy access list -o json",
		Args:    exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			list, err := t.ListAccess(ctx)
			if err != nil {
				return err
			}
			return printAccess(cmd, list)
		}),
	}
}

func printAccess(cmd *cobra.Command, list []*pb.Access) error {
	type row struct {
		Name        string    `json:"name"`
		Certificate string    `json:"certificate,omitempty"`
		Read        []string  `json:"read"`
		Write       []string  `json:"write"`
		Admin       []string  `json:"admin"`
		Command     []string  `json:"command,omitempty"`
		Query       []string  `json:"query,omitempty"`
		Consume     []string  `json:"consume,omitempty"`
		History     []string  `json:"history,omitempty"`
		Since       time.Time `json:"since,omitzero"`
		RateLimit   uint32    `json:"rate_limit,omitempty"`
		Owner       string    `json:"owner,omitempty"`
	}
	value, rows := make([]row, 0, len(list)), [][]string{}
	for _, a := range list {
		by := map[string][]string{}
		for _, r := range a.GetRules() {
			rule := r.GetGroups()
			if r.GetKeys() != "" {
				rule += ":" + r.GetKeys()
			}
			by[r.GetRight()] = append(by[r.GetRight()], rule)
		}
		since, sinceText := time.Time{}, "always"
		if a.GetSince() != 0 {
			since = time.Unix(0, a.GetSince()).UTC()
			sinceText = since.Format(time.RFC3339)
		}
		value = append(value, row{
			Name: a.GetName(), Certificate: a.GetCertificate(), RateLimit: a.GetRateLimit(), Owner: a.GetOwner(),
			Read: notNil(by["read"]), Write: notNil(by["write"]), Admin: notNil(by["admin"]),
			Command: by["command"], Query: by["query"], Consume: by["consume"], History: by["history"], Since: since,
		})
		rate := "-"
		if a.GetRateLimit() != 0 {
			rate = strconv.FormatUint(uint64(a.GetRateLimit()), 10) + "/s"
		}
		holder := "token"
		if a.GetCertificate() != "" {
			holder = "certificate " + a.GetCertificate()
		}
		rows = append(rows, slices.Concat([]string{a.GetName(), holder}, []string{
			orDash(strings.Join(by["read"], " ")), orDash(strings.Join(by["write"], " ")), orDash(strings.Join(by["admin"], " ")),
			rate, cmp.Or(a.GetOwner(), a.GetName()),
			orDash(strings.Join(by["command"], " ")), orDash(strings.Join(by["query"], " ")), orDash(strings.Join(by["consume"], " ")),
			orDash(strings.Join(by["history"], " ")), sinceText,
		}))
	}
	return table(cmd, value, []string{"NAME", "HOLDER", "READ", "WRITE", "ADMIN", "RATE LIMIT", "SESSIONS OF", "COMMAND", "QUERY", "CONSUME", "HISTORY", "READS SINCE"}, rows)
}

func accessRemoveCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Revoke a token or client certificate",
		Long:    "Revoke a token or client certificate. Each node refuses it, and ends its open streams,\nas soon as the change reaches the node.",
		Example: "  diarchy access remove billing",
		Args:    exactly("NAME"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			if err := t.RemoveAccess(ctx, args[0]); err != nil {
				return err
			}
			return done(cmd, map[string]string{"name": args[0]}, "access %s is removed", args[0])
		}),
	}
}
