package health

import "github.com/diarchy/diarchy/framework/service"

const seeCopies = ` (see 'diarchy explain cloned-node')`

// copyProblems advises no command: each way out gives up the other directory with this node's id, or commands.
func copyProblems(node string, info *service.NodeInfo) (found []service.Problem) {
	c := info.Copy
	if c == nil {
		return nil
	}
	add := func(name, text string) {
		found = append(found, service.Problem{
			Name: name, Severity: service.Warning, Node: node, Text: "node " + node + " " + text + seeCopies, Command: "diarchy members",
		})
	}
	replace := groupCommand("replace", "GROUP", node, node)
	switch {
	case c.Refused:
		add("old-copy", "runs on "+service.OldCopy+", such as a clone or a restored image: "+c.Proof+". Its replicas stay closed. "+
			"If another directory has that state, start the node on that one. Otherwise '"+replace+"' gives each replica the others' data; "+
			"a group that has lost its quorum needs 'diarchy group recover' or 'diarchy node accept'")
	case c.Proof != "":
		add("old-copy", "still has replicas from "+service.OldCopy+", which stay closed: '"+replace+"' gives each the others' data")
	}
	for _, text := range c.Conflicts {
		add("copy-met", text)
	}
	if c.Unsaved != "" && len(info.Short) == 0 { // a full disk has its own problem
		add("copy-unguarded", "cannot write its clone detection file: "+c.Unsaved)
	}
	return found
}
