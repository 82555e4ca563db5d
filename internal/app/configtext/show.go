package configtext

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
)

// WithoutSecrets lists the settings, one in a line. It leaves out settings that are empty, 0
// or false. Files with secrets are named, not read.
// The arguments and the environment of plugins are only counted, and the sources of
// addresses are shown by their kind, because arguments, variables and sources may all
// contain passwords.
func WithoutSecrets(c *config.Config) string {
	b := &strings.Builder{}
	node := *c
	if n := len(c.Deploy.Process.Env); n > 0 {
		node.Deploy.Process.Env = map[string]string{"number of variables": fmt.Sprint(n)}
	}
	show(b, "", nodeSettings, &node)
	for i := range c.Plugins {
		p := c.Plugins[i]
		p.Args, p.Env = hidden(p.Args), map[string]string{"number of variables": fmt.Sprint(len(p.Env))}
		show(b, "plugin "+p.Label()+" ", pluginSettings, &p)
	}
	for i := range c.Groups {
		show(b, "group "+c.Groups[i].Name+" ", groupSettings, &c.Groups[i])
	}
	return c.Secrets.Hide(b.String())
}

func hidden(values []string) []string {
	if len(values) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d values", len(values))}
}

func show[T any](b *strings.Builder, prefix string, settings []setting[T], c *T) {
	for _, s := range settings {
		text := ""
		switch v := s.into(c).(type) {
		case *string:
			text = *v
		case *bool:
			text = fmt.Sprint(*v)
		case *int:
			text = fmt.Sprint(*v)
		case *int64:
			text = fmt.Sprint(*v)
		case *time.Duration:
			text = v.String()
		case size:
			text = fmt.Sprint(*v.to)
		case sizeInt:
			text = fmt.Sprint(*v.to)
		case *[]string:
			text = strings.Join(withoutCommands(*v), ", ")
		case *map[string]string:
			for _, k := range slices.Sorted(maps.Keys(*v)) {
				text += k + "=" + (*v)[k] + " "
			}
		default:
			text = "not shown"
		}
		if text = strings.TrimSpace(text); text != "" && text != "0" && text != "0s" && text != "false" {
			fmt.Fprintf(b, "%s%s = %s\n", prefix, s.path, text)
		}
	}
}

// withoutCommands shortens sources such as exec://COMMAND to their kind.
func withoutCommands(values []string) []string {
	out := slices.Clone(values)
	for i, v := range out {
		if kind, _, ok := strings.Cut(v, "://"); ok {
			out[i] = kind + "://…"
		}
	}
	return out
}
