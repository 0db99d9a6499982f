package announce

import (
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership/member"
)

// SetLayer implements extension.Announcer.
func (an *Announcer) SetLayer(layer extension.Layer) {
	an.mu.Lock()
	defer an.mu.Unlock()
	an.layer = layer
}

// Announce implements extension.Announcer.
func (an *Announcer) Announce() error { return an.publish(func(*announcement) {}) }

// Problem returns why the layer above makes the node fail its readiness probe, or "".
func (an *Announcer) Problem() string {
	an.mu.Lock()
	defer an.mu.Unlock()
	if an.layer == nil {
		return ""
	}
	return an.layer.Problem()
}

// ReviewMembers shows the members to the layer above. Call it before they are published, so that the node never serves
// beside a member that its layer disagrees with.
func (an *Announcer) ReviewMembers() {
	an.mu.Lock()
	defer an.mu.Unlock()
	if next := an.reviewLayerLocked(an.announced.served); next != an.announced.layer {
		an.announced.setLayer(next)
		an.node.Go(func() { _ = an.node.Cluster().UpdateMeta(an.Fill) }) // fails only after the node has left
	}
}

func (an *Announcer) reviewLayerLocked(served serviceNames) extension.Announcement {
	if an.layer == nil {
		return extension.Announcement{}
	}
	var members *member.Snapshot
	if an.joined {
		members = an.node.Cluster().Snapshot()
	}
	return an.layer.Review(served.names(), members)
}
