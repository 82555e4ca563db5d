// Package plugins is the host's side of plugins: it runs state machines in their own
// processes. It finds, checks, copies, starts, watches and ends plugin processes. Each
// running process is an fsm.Machine, made by an fsm.Factory. The package knows no engines
// and no groups; its caller decides when to restart a lost machine.
//
// Audience: programs that run plugins themselves. To write one, use plugins/sdk.
//
// A plugin never runs from its installed path. The host copies the program into a directory
// of its own and hashes the bytes as it copies them. (If the plugin is the host's own
// program, the host may make a hard link instead of a copy.) If the hash is the configured
// one, every start and restart uses that copy.
//
// The process is isolated from the host. It runs in its own process group. It gets only the
// environment variables that its [Spec] lists, and only the standard file descriptors.
// Standard input is a pipe that closes when the host ends. On Linux the kernel also kills
// the process when the host ends. The process's output goes to the host's log.
//
// A [Confinement] also keeps the process from the host's files and from other plugins. For that, the host's own
// program is started again, and confines the process before it initializes package os.
//
// Plugins must not inherit the host's descriptors. So each start of a plugin marks all open
// descriptors of the host as close-on-exec. This affects every other program that the host
// starts, too.
//
// Read spec.go and host.go first. process.go controls one process, child.go starts and
// ends it through the operating system, and stage.go checks and copies programs, into a directory of places.go.
// confinement.go says what a confined process can reach.
// attach.go connects to a process that runs under a debugger. plugins/fsmpb describes the protocol.
package plugins
