package entityrpc

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// These functions declare the built-in methods of a kind. They panic if its name is not a valid part of a method name,
// so call CheckKind first for untrusted input. They are not the fields of one struct, because a package would then
// compile all of them to call one.
//
// Call them with an entity's key. For List and Count, any key will do. Migrate needs the empty key, whose owner runs
// the kind's jobs, or passes the call on to the node that does.

// List returns a page of entities.
func List(kind string) rpc.Method[ListRequest, Page] {
	return rpc.NewMethod[ListRequest, Page](kind+"."+listName, rpc.Strict(), rpc.Idempotent())
}

// Find searches an index. It fails with InvalidArgument for an unknown one.
func Find(kind string) rpc.Method[FindRequest, Matches] {
	return rpc.NewMethod[FindRequest, Matches](kind+"."+findName, rpc.Strict(), rpc.Idempotent())
}

// Inspect describes an entity. It fails with NotFound if that does not exist.
func Inspect(kind string) Large[struct{}, Details] {
	return newLarge[struct{}, Details](kind + "." + inspectName)
}

// InspectRows returns a page of rows. It fails with NotFound if the entity or the collection does not exist.
func InspectRows(kind string) Large[RowsRequest, Rows] {
	return newLarge[RowsRequest, Rows](kind + "." + rowsName)
}

// Delete deletes an entity without decoding its state.
func Delete(kind string) rpc.Method[struct{}, struct{}] {
	return rpc.NewMethod[struct{}, struct{}](kind+"."+deleteName, rpc.Strict(), rpc.Requires(rpc.RoleAdmin))
}

// DeleteTimer deletes one timer of an entity.
func DeleteTimer(kind string) rpc.Method[TimerRequest, struct{}] {
	return rpc.NewMethod[TimerRequest, struct{}](kind+"."+deleteTimerName, rpc.Strict(), rpc.Requires(rpc.RoleAdmin))
}

// Purge erases an entity, and what outlives it. It scans the stored replies once.
func Purge(kind string) rpc.Method[PurgeRequest, Purged] {
	return rpc.NewMethod[PurgeRequest, Purged](kind+"."+purgeName, rpc.Strict(), rpc.Requires(rpc.RoleAdmin), rpc.Unlimited(), rpc.MethodTimeout(24*time.Hour))
}

// Edit changes a stored state. It fails with FailedPrecondition if the version differs.
func Edit(kind string) rpc.Method[EditRequest, struct{}] {
	return rpc.NewMethod[EditRequest, struct{}](kind+"."+editName, rpc.Strict(), rpc.Requires(rpc.RoleAdmin))
}

// Watch streams an entity's events; see Subscribe.
func Watch(kind string) rpc.Stream[WatchRequest, Event] {
	return rpc.NewStream[WatchRequest, Event](kind + "." + watchName)
}

// Count counts the entities. It reads all keys, for up to half of the call's timeout.
func Count(kind string) rpc.Method[CountRequest, Counts] {
	return rpc.NewMethod[CountRequest, Counts](kind+"."+countName, rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead), rpc.MethodTimeout(time.Minute))
}

// Migrate controls the kind's migration.
func Migrate(kind string) rpc.Method[MigrateRequest, Migration] {
	return rpc.NewMethod[MigrateRequest, Migration](kind+"."+migrateName, rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin), rpc.MethodTimeout(time.Minute))
}

// Visit converts or indexes one entity for a background job.
func Visit(kind string) rpc.Method[VisitRequest, Visited] {
	return rpc.NewMethod[VisitRequest, Visited](kind+"."+visitName, rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
}

// CheckAccess asks Authorize about users.
func CheckAccess(kind string) rpc.Method[AccessRequest, Verdicts] {
	return rpc.NewMethod[AccessRequest, Verdicts](kind+"."+checkAccessName, rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
}

// LacksKind reports whether a member has refused a kind's built-in method because it does not serve the kind. A kind's
// table may still list a member that has restarted, and whose app has yet to register the kind.
func LacksKind(err error) bool { return errors.Is(err, rpc.Unimplemented) && rpc.NotExecuted(err) }
