// Package rewind has the advice for a consumer that a restore has stopped. Status and the CLI both give it.
package rewind

import "fmt"

// Advice takes the ids of the consumer's last surviving event and of its position.
func Advice(group, consumer, survived, position string) string {
	repair := "undo the effects of later ones"
	if survived < position {
		repair = "rebuild its destination, since the events through " + position + " cannot be delivered again"
	}
	return fmt.Sprintf("Its last event that has survived is %[3]s. If this group is a copy beside the original, run 'diarchy consumer delete %[1]s %[2]s --force'. "+
		"Otherwise %[4]s, then run 'diarchy consumer resume %[1]s %[2]s'", group, consumer, survived, repair)
}
