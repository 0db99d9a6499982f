package extension

import "github.com/meshnode/meshnode/membership/member"

// Storage tells the cluster where a node keeps state, and compares that with the other members. See package
// agreement.
type Storage interface {
	// DeclareStorage says where a service keeps its state. Call it before the service has handlers.
	DeclareStorage(service string, durable bool) error
	// SetStore reports the state of the node's store. A node that never calls it has none.
	SetStore(member.StoreState)
	// Refusal returns why the node must not serve a declared service, or "" if it may. For the service ""
	// it returns why the node must not use its store at all.
	Refusal(service string) string
}
