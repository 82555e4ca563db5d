package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"
)

const defaultTimeout = 30 * time.Second

// The help texts of --timeout. Scripts rely on each meaning.
const (
	limitsAll        = "time limit for the whole command"
	limitsIfGiven    = "if given, time limit for the whole operation; otherwise for a time without progress"
	limitsOnlyGiven  = "if given, time limit for the whole command; otherwise only for its first checks"
	limitsEachMove   = "if given, time limit for each move; otherwise for a time without progress"
	limitsStart      = "time limit for each transfer to begin"
	limitsStall      = "time limit for each short request and, if given, for a time without progress; never ends a transfer that advances"
	limitsConnecting = "time limit for connecting; it does not end the stream"
	limitsFetch      = "only for fetching a deployed build: time limit for the cluster to answer"
	limitsNothing    = "not used: the command asks no node"
)

// timeoutLimits has the commands whose --timeout is not limitsAll.
var timeoutLimits = map[string]string{
	"backup choose":          "time limit for each request to the cluster",
	"backup restore":         limitsStall,
	"backup save":            limitsStart,
	"backup verify":          limitsStall,
	"consumer run":           limitsConnecting,
	"deploy":                 "time limit for each short request, and for an upgrade without progress; if given, for each whole upgrade and a stalled upload",
	"group accept":           "time limit for a time in which the group has no leader",
	"group check":            limitsIfGiven,
	"group engine":           limitsOnlyGiven,
	"group events":           limitsConnecting,
	"group export":           limitsStart,
	"group purge":            limitsOnlyGiven,
	"group rebuild":          limitsIfGiven,
	"group replace":          limitsIfGiven,
	"group resolve":          limitsAll + "; with --upgrade, unless given, only for a time without progress",
	"group revert":           limitsOnlyGiven,
	"group shrink":           "if given, time limit for each replica; otherwise for a time in which it does not answer",
	"group snapshot restore": limitsStall,
	"group snapshot save":    limitsStart,
	"group tail":             limitsConnecting,
	"group upgrade":          limitsIfGiven,
	"kv delete":              limitsAll + "; with --prefix, for each step",
	"kv get":                 limitsAll + "; with --watch, only for connecting",
	"kv watch":               limitsConnecting,
	"lock":                   "time limit for connecting and for releasing; --wait limits the wait for the lock",
	"node drain":             limitsEachMove,
	"node refill":            limitsEachMove,
	"rebalance":              limitsEachMove,
	"standby switch":         "time limit for each request, and for a time without progress, which gets at least a minute",
	"standby take-over":      "if given, time limit for the whole command; otherwise that is five minutes",

	"backup from-sqlite":     limitsFetch,
	"backup sqlite":          limitsFetch,
	"plugin fetch":           limitsFetch,
	"plugin replay":          limitsFetch,
	"plugin verify":          limitsFetch,
	"backup inspect":         limitsNothing,
	"backup list":            limitsNothing,
	"group recover":          limitsNothing,
	"group snapshot inspect": limitsNothing,
	"node accept":            limitsNothing,
}

// describeTimeouts gives each command below cmd the help text of its --timeout.
func describeTimeouts(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		describeTimeouts(c)
	}
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	switch text, own := timeoutLimits[path], cmd.PersistentFlags().Lookup("timeout"); {
	case text == "":
	case own != nil:
		own.Usage = text
	default:
		cmd.Flags().Duration("timeout", defaultTimeout, text) // it hides the parent's
	}
}
