// Package poison finds the command that crashes every machine, and says what to do with it.
//
// A command can crash every machine that executes it. The applier finds that command and
// halts before it, instead of crashing again and again:
//
//  1. The machine dies while it executes a batch. A new machine replays the log and
//     executes the commands of that batch one at a time.
//  2. A command on which machines die [Deaths] times in a row is poison. Deaths
//     between calls or at other commands do not count. A tick can be poison too.
//  3. The next machine executes everything before the poison and stops there (Halted).
//     It still answers reads of its state. If the crash has blamed the node ([NodeFault]), it gets
//     the command again after a pause.
//  4. The log is scanned for the group's decision about the command (a [Decision]). All
//     replicas do the same at that command: they skip it, or switch to another machine
//     that executes it.
//
// A group with service.Skip takes a shorter way if the machine says that a command has thrown (skip.go). A new
// machine executes everything before the command and waits there, while the leader decides at once. The [Decider]
// says which leader may, and a [Store] keeps such commands.
//
// The [Guard] has only the rules, and belongs to the applier's goroutine. crash_halt.go in package replica runs the machine,
// scans the log, and saves the halt on disk. Read guard.go first.
package poison
