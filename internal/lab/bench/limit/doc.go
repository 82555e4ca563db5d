// Package limit is a program that replicates writes with as little work as possible, using
// Go, TCP and fdatasync. It shows what a computer can achieve, and the benchmarks compare
// engines with it. It is not a consensus protocol: the leader never changes, nothing is
// read back, and any failure ends the program.
//
// Only one batch is in flight at a time. The leader sends the batch to the followers. At
// the same time it writes the batch to its own preallocated file and syncs the file. A
// follower writes all batches that have arrived, syncs its file once, and then acknowledges
// them. When a majority has the batch, the leader puts the commands into a map and wakes
// their callers. Without a directory, the program does the same without files. Config.Work adds
// other work that the replicas of a state machine must do, such as checksums.
//
// Read limit.go first.
package limit
