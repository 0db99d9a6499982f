package routing

import (
	"time"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// DirectRole returns the role of a non-member that is connected to this node. Without TLS there are
// no credentials, so every caller is admin.
func DirectRole(verified bool, certificateRole string) rpc.Role {
	if !verified {
		return rpc.RoleAdmin
	}
	role, _ := rpc.ParseRole(certificateRole) // none: the default role
	return role.Effective()
}

// MemberWait is how long an incoming call waits for its sender to appear as a member in the view.
const MemberWait = 2 * time.Second

// IdentityOf returns the caller identity of a connected peer according to v. A matching name is not
// enough to count as a member: a non-member can hold a certificate from the same CA or, without
// TLS, claim any name.
func (v *View) IdentityOf(p mesh.Identity) rpc.Identity {
	who := rpc.Identity{Name: p.Subject, Verified: p.Verified, Role: DirectRole(p.Verified, p.Role)}
	if known := v.peerByIdentity(p); known != nil {
		who.Member = known.identity == identityVerified
		who.Verified = who.Verified && known.identity != identityExpired
		if who.Member {
			who.Role = rpc.RoleAdmin
		} else if known.identity == identityExpired { // its connections outlive its certificate
			who.Role = rpc.RoleCall
		}
	}
	return who
}

// peerByIdentity returns the member with the name and boot id of p, or nil.
func (v *View) peerByIdentity(p mesh.Identity) *Peer {
	if known := v.Peers[p.Name]; known != nil && known.boot == p.Boot {
		return known
	}
	return nil
}

// Vouches reports whether a connection from p may stay open after its certificate has expired. Only
// a member's may: either a newer certificate has verified the member, or it counts as unverified
// but must still hand off its partitions.
func (r *Router) Vouches(p mesh.Identity) bool {
	known := r.view.Load().peerByIdentity(p)
	return known != nil && (known.identity == identityVerified || known.identity == identityExpired)
}
