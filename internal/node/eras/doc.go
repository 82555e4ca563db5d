// Package eras joins the logs of several engines into one, so that a running group can switch its engine.
// A [Log] is an engine.Engine itself, and its host notices nothing but a new term. docs/internals/engine-switch.md has
// the whole protocol and its reasons.
//
// An era ends with its first seal, an entry in its own log. The seal's position is the base of the next
// era: that era's position p is the group's position base+p. Whatever the old engine commits after the seal
// is void, and its proposer is told that it did not happen.
//
// The package has the part of one replica. Its caller takes the steps, and must keep these rules:
//
//  1. [Log.Prepare] starts the next era. All members must have done that, for good, before any seals, unless
//     [Era.MayEnd] is set on all of them.
//  2. [Log.Cancel] closes it again. Its data may be removed only if nobody will ever seal.
//  3. [Log.Seal] ends the era. Each replica goes on in the next one as soon as the seal is committed.
//  4. [Log.Finish] lets go of the old era, once a majority has a snapshot in the new one. A replica that has
//     none by then must get one from another replica (see [ErrNoState]).
//
// Two eras may have different members. A replica takes the same steps for an era that it is [Era.Outside] of.
//
// Read log.go first, then reports.go (from the engines to the host) and steps.go.
package eras
