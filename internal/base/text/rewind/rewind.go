// Package rewind has the advice for a consumer that a restore has stopped. Status and the CLI both give it.
package rewind

import (
	"fmt"
	"strings"
)

// Advice takes the ids of the consumer's last surviving event and of its position. The usual remedy comes first,
// because status shortens long problems.
func Advice(group, consumer, survived, position string) string {
	repair := "Undo the effects of the events after " + survived
	if place(survived) < place(position) {
		repair = "It cannot deliver all events again. Rebuild its destination as 'diarchy explain consumer-rewound' describes"
	}
	return fmt.Sprintf("%s, then run 'diarchy consumer resume %s %s'. In a copy beside the original, delete the consumer instead", repair, group, consumer)
}

// place returns the part of an event id that orders it. The rest tells histories apart.
func place(id string) string { return id[:strings.LastIndex(id, "-")+1] }
