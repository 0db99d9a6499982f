package adminrpc

import (
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/rpc"
)

// Watch streams the members and their services to a client: all of them first, and then
// each change. From that, a client computes the same tables as the members.
var Watch = rpc.NewStream[WatchRequest, WatchEvent]("mesh.Watch", rpc.Requires(rpc.RoleRead))

type (
	// WatchRequest is empty. Close the stream to stop watching.
	WatchRequest struct{}
	// WatchEvent is a change of the members. If the reader is slow, one event has several changes.
	// If it reads nothing for Limits.Transport.StallTimeout, the stream fails with Unavailable.
	WatchEvent struct {
		Node       string        `json:"node"` // the sender
		All        bool          `json:"all,omitempty"`
		Partitions uint32        `json:"partitions"`
		Slack      int           `json:"slack_permille"`
		Changed    []WatchMember `json:"changed,omitempty"` // new or changed members; with All: every member
		Gone       []string      `json:"gone,omitempty"`
		// Records are the new plans and rollouts; with All, every one.
		Records []placement.Record `json:"records,omitempty"`
		// Fingerprint is that of the cluster-wide table after the change, without its demotions: 16 hex digits.
		Fingerprint string `json:"fingerprint"`
	}
	// WatchMember is a live member.
	WatchMember struct {
		Name         string  `json:"name"`
		Addr         string  `json:"addr"`
		Zone         string  `json:"zone,omitempty"`
		Weight       float64 `json:"weight"`
		State        string  `json:"state"` // as in admin.MemberInfo.Serving; a member that is not proven is joining
		Boot         uint64  `json:"boot"`
		Services     []byte  `json:"services,omitempty"`     // service ids, encoded as member.Services
		Deduplicated []byte  `json:"deduplicated,omitempty"` // a member.Services.Mask
		Version      uint32  `json:"version,omitempty"`      // see placement.VersionID
		// Demoted is a member.Services.Mask of the services whose tables have demoted the member. Services marks those as
		// unavailable, although they are not. Lossy says that the reason is packet loss.
		Demoted []byte `json:"demoted,omitempty"`
		Lossy   bool   `json:"lossy,omitempty"`
		// Flapping says that the cluster-wide table has demoted the member.
		Flapping bool `json:"flapping,omitempty"`
	}
)
