package rpc

import "fmt"

// Role is the access level that a caller has or a method requires. Each role includes the lower
// ones. The zero value means RoleCall.
type Role uint8

// The roles, in ascending order. The values are sent over the network and stored on disk.
const (
	RoleRead  Role = iota + 1 // inspect the cluster: members, owners, metrics
	RoleCall                  // also call the application's methods
	RoleAdmin                 // also change the cluster, such as by mesh.Leave; members have it
)

// String returns "read", "call" or "admin". An undefined role grants only "read".
func (r Role) String() string {
	switch r {
	case 0, RoleCall:
		return "call"
	case RoleAdmin:
		return "admin"
	}
	return "read"
}

// Requires sets the lowest role that may call the method. The default is RoleCall. The serving node
// enforces the role declared for its handler, before any interceptor runs, and rejects other
// callers with PermissionDenied. Requires panics on an undefined role.
func Requires(role Role) MethodOption {
	if role < RoleRead || role > RoleAdmin {
		panic(fmt.Sprintf("rpc: undefined role %d", role))
	}
	return func(s *Spec) { s.Internal.Role = uint8(role) }
}
