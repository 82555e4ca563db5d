// Package sealed keeps other modules from implementing an interface, so that it can gain methods.
package sealed

// Interface is embedded in such an interface.
type Interface interface{ isSealed() }

// Struct is embedded in its implementation.
type Struct struct{}

func (Struct) isSealed() {}
