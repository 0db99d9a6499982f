package rpc

import "fmt"

// Role is the level of access that a caller has, or that a method requires. Each role includes the
// lower ones. The zero value stands for RoleCall.
type Role uint8

// The roles, in rising order. Their numbers are sent over the network and stored on disk.
const (
	RoleRead  Role = iota + 1 // inspect the cluster: members, owners, metrics
	RoleCall                  // also call the application's methods
	RoleAdmin                 // also change the cluster, such as by mesh.Leave; members have it
)

// ParseRole returns the role named "read", "call" or "admin". With an error, it returns zero.
func ParseRole(name string) (Role, error) {
	for role := RoleRead; role <= RoleAdmin; role++ {
		if name == role.String() {
			return role, nil
		}
	}
	return 0, fmt.Errorf("want the role %s, %s or %s", RoleRead, RoleCall, RoleAdmin)
}

// String returns "read", "call" or "admin".
func (r Role) String() string {
	return [...]string{RoleRead: "read", RoleCall: "call", RoleAdmin: "admin"}[r.Effective()]
}

// Effective returns the role that r grants to a caller: RoleCall for zero, RoleRead for an
// undefined value, and otherwise r.
func (r Role) Effective() Role {
	switch {
	case r == 0:
		return RoleCall
	case r > RoleAdmin:
		return RoleRead
	}
	return r
}

// Requires sets the lowest role that may call the method. The default is RoleCall. The serving node
// enforces the role of the method that its handler was registered with, before any interceptor
// runs. Other callers get PermissionDenied. Requires panics if role is not one of the three roles.
func Requires(role Role) MethodOption {
	if role != role.Effective() {
		panic(fmt.Sprintf("rpc: undefined role %d", role))
	}
	return func(s *Spec) { s.role = role }
}

// Role returns the lowest role that may call the method. It is never zero.
func (s *Spec) Role() Role { return s.role.Effective() }
