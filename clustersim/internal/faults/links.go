package faults

import "github.com/diarchy/diarchy/clustersim/internal/world"

func links() []world.Kind { return nil }
