package cli

import (
	"regexp"

	"github.com/diarchy/diarchy/plugins"
)

var (
	versionSetting = regexp.MustCompile(`(?m)^[ \t]+(?:(?:public|override|readonly) +)*version *(?::[^=\n]+)?= *["']([^"'\n]{1,64})["'][ \t;\r]*(?:$|#|//)`)
	notInLabel     = regexp.MustCompile(`[^A-Za-z0-9._-]`)
)

// versionIn returns the version that a machine in Python or TypeScript sets, as it may stand in a block's label. It
// reads the source, because a build needs neither the nodes' interpreter nor their libraries. The last setting counts:
// the classes of a machine's fields come before its own.
func versionIn(source []byte) string {
	all := versionSetting.FindAllSubmatch(source, -1)
	if len(all) == 0 {
		return plugins.FirstVersion
	}
	return notInLabel.ReplaceAllString(string(all[len(all)-1][1]), "-")
}
