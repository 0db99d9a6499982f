package rpc

import (
	"encoding/json"
	"fmt"
)

// Identity identifies the caller of a call to the serving node.
//
// Name alone proves nothing unless Verified is set. A verified Name does not prove membership
// either, because a client's certificate may contain the name of a node. To restrict something to
// members, check Member. To restrict it to certain callers, check Name and Verified together.
//
// Invariant: an identity with Member set has a Name.
type Identity struct {
	// Name is the name of the calling node. For a TLS client it comes from the certificate: the
	// common name, else the first DNS name, URI or e-mail address; with transport.TLSConfig.Identities,
	// the one that matches. For an HTTP client with a token
	// it is the token's name, and for a user the claim "sub". Otherwise it is empty.
	Name string
	// Member reports whether the caller is a live member in the serving node's view, which may not
	// yet include a member that has just joined. With certificates, the caller's certificate must also prove
	// it. With a secret, any holder of it can claim to be a member, and with neither, anybody can.
	Member bool
	// Verified reports whether Name comes from a trusted certificate or JWT, or from a holder of the cluster's secret. It is false
	// without TLS, where any process can pose as a member.
	Verified bool
	// Role is the caller's access level. Members have RoleAdmin, as do all callers if no
	// credentials are configured. A handler never sees zero; in OnBehalf, zero means RoleCall.
	Role Role
	// Claims is the JSON object of a user's verified token. It is empty unless Role is RoleUser.
	Claims string `json:",omitempty" msgpack:",omitempty"`
	// Connection identifies the socket of /v1/connect that carries the call, also after it has reconnected.
	// It has no spaces, and is empty for other calls.
	Connection string `json:",omitempty" msgpack:",omitempty"`
}

// Anonymous is the Name of a caller with [RoleUser] who has sent no token. No token can have it, and unlike the empty name,
// it equals no field that a handler has left unset. Its Claims have only the caller's "address".
const Anonymous = "(anonymous)"

// IsAnonymous reports whether the caller is an end user without a token.
func (id Identity) IsAnonymous() bool { return id.Role == RoleUser && id.Name == Anonymous }

// Claim returns a user's claim, or "" unless that is a string. For other types, decode Claims.
func (id Identity) Claim(name string) (value string) {
	var all map[string]json.RawMessage
	if json.Unmarshal([]byte(id.Claims), &all) == nil {
		_ = json.Unmarshal(all[name], &value)
	}
	return value
}

// String returns a human-readable description, such as "member node-1" or "client admin".
func (id Identity) String() string {
	what := "client"
	if id.Member {
		what = "member"
	}
	switch {
	case id.Role == RoleUser:
		return "user " + id.Name
	case id.Name == "":
		return "a " + what + " without a name"
	case !id.Verified:
		return what + " " + id.Name + " (not verified)"
	}
	return what + " " + id.Name
}

// OnBehalf makes a call on behalf of another identity, as a gateway does for its authenticated
// clients. The serving node sees that identity in Info.Caller and this node in Info.Peer. Only
// members may use it, and with TLS only verified ones; calls by clients are rejected.
func OnBehalf(of Identity) CallOption { return CallOption{kind: optOnBehalf, caller: &of} }

// Role is the access level that a caller has or a method requires. Each role includes the lower
// ones. The zero value means RoleCall.
type Role int8

// The roles, in ascending order. The values are sent over the network and stored on disk.
const (
	RoleUser  Role = -1 // an end user with a JWT: nothing, unless a rule of the access policy allows it
	RoleRead  Role = 1  // inspect the cluster: members, owners, metrics
	RoleCall  Role = 2  // also call the application's methods
	RoleAdmin Role = 3  // also change the cluster, such as by mesh.Leave; members have it
)

// String returns "user", "read", "call" or "admin". An undefined role grants only "read".
func (r Role) String() string {
	switch r {
	case RoleUser:
		return "user"
	case 0, RoleCall:
		return "call"
	case RoleAdmin:
		return "admin"
	}
	return "read"
}

// Requires sets the lowest role that may call the method. The default is RoleCall. The serving node
// enforces the role declared for its handler, before any interceptor runs, and rejects other
// callers with [PermissionDenied]. Requires panics on RoleUser, and on an undefined role.
func Requires(role Role) MethodOption {
	if role < RoleRead || role > RoleAdmin {
		panic(fmt.Sprintf("rpc: undefined role %d", role))
	}
	return func(s *Spec) { s.role = role }
}
