// Package docs embeds the manual, for 'diarchy explain' and the web UI.
//
// Audience: those who work on Diarchy. The paths and the content of the pages change between releases.
package docs

import "embed"

// Pages has the manual's pages as Markdown, by their paths below this directory.
//
//go:embed *.md */*.md internals/adr/*.md
var Pages embed.FS
