// Package archive is the continuous backup: every group's log in a store, with a state now and then.
//
// It has no format and no player of its own. A replica.Feed writes the objects, [Plan.Export] joins them into one
// export, and a replica.Playback plays that. Nor does it know S3 or keys: package backup gives it a [Store].
//
// The nodes cannot decrypt what they have written, and share no memory of it. So the names say all that is needed to go
// on, to choose and to delete. Objects never change, and each is true by itself: two writers of one past only repeat each other.
//
// Read names.go first, then lines.go. writer.go, course.go, shipper.go and progress.go write, plan.go and join.go read,
// and upkeep.go lists, checks and deletes.
package archive
