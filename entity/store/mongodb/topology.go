package mongodb

import (
	"strings"

	"go.mongodb.org/mongo-driver/v2/event"
)

// recordOutage keeps the reason why no server is usable. The driver waits for one, so callers only see a timeout.
func (s *Store) recordOutage(e *event.TopologyDescriptionChangedEvent) {
	var reasons []string
	for _, server := range e.NewDescription.Servers {
		reason := " is not a primary"
		switch server.Kind {
		case "RSPrimary", "Mongos", "LoadBalancer", "Standalone":
			s.outage.Store(nil)
			return
		case "RSGhost":
			reason = " is in no replica set yet; if it is new, run rs.initiate()"
		case "Unknown":
			reason = " is unreachable; check that it runs, and the URL's address and TLS options"
		}
		reasons = append(reasons, server.Addr.String()+reason)
	}
	if len(reasons) == 0 {
		reasons = []string{"no server matches the URL; check its option replicaSet"}
	}
	s.outage.Store(new(strings.Join(reasons, "; ")))
}
