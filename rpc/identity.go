package rpc

// Identity is the caller of a call, as far as the serving node knows it.
//
// Name alone proves nothing unless Verified is set. A verified Name does not prove membership
// either, because a client's certificate may contain the name of a node. To restrict something to
// members, check Member. To restrict it to certain callers, check Name and Verified together.
//
// Invariant: an identity with Member set has a Name.
type Identity struct {
	// Name is the name of the calling node. For a client with TLS it comes from the client's
	// certificate: the common name, else the first of the DNS names, URIs and e-mail addresses. For
	// an HTTP client with a token it is the token's name. Otherwise it is empty.
	Name string
	// Member reports whether the caller is a live member of the cluster, as the serving node sees
	// it. With TLS, the caller must also have proved it. A member that has just joined does not
	// count until the serving node has heard of it. Without TLS, anybody can claim to be a member.
	Member bool
	// Verified reports whether Name comes from a certificate that the cluster trusts. It is false
	// without TLS, where a name is only a claim.
	Verified bool
	// Role is the caller's level of access. Members have RoleAdmin, and so has every caller where
	// no credentials are configured. A handler never sees zero; in OnBehalf it means RoleCall.
	Role Role
}

// String describes the identity for people, such as "member node-1" or `client "admin"`.
func (id Identity) String() string {
	what := "client"
	if id.Member {
		what = "member"
	}
	switch {
	case id.Name == "":
		return "a " + what + " without a name"
	case !id.Verified:
		return what + " " + id.Name + " (not verified)"
	}
	return what + " " + id.Name
}

// OnBehalf makes a call for somebody else. The serving node sees them in Info.Caller and this node
// in Info.Peer. It is for gateways that know their callers. A node accepts it only from members
// and, with TLS, only from those that have proved their identity. If a Client uses it, the call is
// refused.
func OnBehalf(of Identity) CallOption { return CallOption{kind: optOnBehalf, caller: &of} }
