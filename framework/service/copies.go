package service

import "context"

// Copier is an optional interface of a Service. *Node implements it. Its methods hand one group's program to another,
// so the caller must have checked the rights to both. The program keeps its signature, which each node checks again.
type Copier interface {
	// CopyProgram is [Deployer.PutProgram] for a program of the group "source".
	CopyProgram(ctx context.Context, group, by, source, machine string) (ProgramReport, error)
	// CreateGroupFrom creates an empty group with the machine that the group "source" runs. The spec names no machine,
	// and the settings that it leaves out are the source's, except its nodes.
	//
	// It may be repeated, also after either group was upgraded: a group of that name is returned as if just created,
	// if it runs any build of the same program and has the settings that the spec gives.
	CreateGroupFrom(ctx context.Context, spec GroupSpec, by, source string) (GroupInfo, error)
}
