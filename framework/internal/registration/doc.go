// Package registration keeps a node's own entry in the catalogue. It registers the node under its name, takes over the
// name of a node that was replaced, and removes the entry when the node is decommissioned.
package registration
