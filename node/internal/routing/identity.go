package routing

import (
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// DirectRole returns the role of a non-member that is connected to this node. Without TLS there are
// no credentials, so every caller is admin.
func DirectRole(verified bool, certificateRole string) rpc.Role {
	if !verified {
		return rpc.RoleAdmin
	}
	role, _ := dispatch.ParseRole(certificateRole) // none: the default role
	return dispatch.EffectiveRole(role)
}

// MemberWait is how long a call waits for this node to learn that the sender is a member.
const MemberWait = 2 * time.Second

// IdentityOf returns the identity of a peer by this view. A name alone does not make a member.
// Somebody outside the cluster can hold a certificate of the CA, or claim any name where there are
// no certificates.
func (v *View) IdentityOf(p mesh.Identity) rpc.Identity {
	who := rpc.Identity{Name: p.Subject, Verified: p.Verified, Role: DirectRole(p.Verified, p.Role)}
	if known := v.lifeOf(p); known != nil {
		who.Member = known.proof == proven
		who.Verified = who.Verified && known.proof != lapsed
		if who.Member {
			who.Role = rpc.RoleAdmin
		} else if known.proof == lapsed { // its connections outlive its certificate
			who.Role = rpc.RoleCall
		}
	}
	return who
}

// lifeOf returns the member that a peer says it is, if it is that process; else nil.
func (v *View) lifeOf(p mesh.Identity) *Peer {
	if known := v.Peers[p.Name]; known != nil && known.boot == p.Boot {
		return known
	}
	return nil
}

// Vouches reports whether a connection stays though the certificate that it was opened with has
// expired. Those of members do: by a newer one the member is proven as before, and without any it
// still hands over what it had, though nobody takes it for verified.
func (r *Router) Vouches(p mesh.Identity) bool {
	known := r.view.Load().lifeOf(p)
	return known != nil && (known.proof == proven || known.proof == lapsed)
}
