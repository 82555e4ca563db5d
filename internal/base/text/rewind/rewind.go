// Package rewind has the advice for a consumer that a restore has stopped. Status and the CLI both give it.
package rewind

import "fmt"

// Advice takes the id of the consumer's last surviving event. The usual remedy comes first, because status shortens long problems.
func Advice(group, consumer, survived string, needsRebuild bool) string {
	repair := "Undo the effects of the events after " + survived
	if needsRebuild {
		repair = "It cannot deliver all events again. Rebuild its destination as 'diarchy explain consumer-rewound' describes"
	}
	return fmt.Sprintf("%s, then run 'diarchy consumer resume %s %s' before any further restore. In a copy beside the original, delete the consumer instead", repair, group, consumer)
}
