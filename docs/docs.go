// Package docs embeds the manual, for 'diarchy explain' and the web UI.
//
// Audience: those who work on Diarchy. The paths and the content of the pages change between releases.
package docs

import "embed"

// Pages has the users' pages as Markdown, by their paths below this directory. It lacks internals, which is for contributors.
//
//go:embed README.md getting-started/*.md concepts/*.md developing/*.md engines/*.md operating/*.md runbooks/*.md
//go:embed reference/*.md performance/*.md
var Pages embed.FS
