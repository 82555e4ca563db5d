package health

import "github.com/diarchy/diarchy/framework/service"

// checkReloads warns of replicas that serve now, but that a crash could keep down for lack of disk.
func (e *examination) checkReloads(reports Reports) {
	for i := range e.Replicas {
		if r := &e.Replicas[i]; r.Reachable && reports[r.Node].NoReload != "" {
			e.add(service.Warning, "no-room-to-reload", r.Name,
				"replica %s could not load its state again, as after a crash or for a restore: %s; add disk space on that node, or move a replica off it",
				r.Name, reports[r.Node].NoReload)
		}
	}
}
