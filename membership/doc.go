// Package membership runs the membership protocol for one node: SWIM (hashicorp/memberlist) on the port
// that the node shares with its other traffic. Errors that it does not declare, such as ErrNameTaken,
// are those of package membership.
package membership
