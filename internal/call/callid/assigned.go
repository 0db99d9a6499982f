package callid

// Origin says who chose the id of a call, and so whether its caller may change it.
type Origin uint8

const (
	Generated Origin = iota // by the caller, which may replace or omit it
	Chosen                  // by the app, as an idempotency key; it is always sent
	Forwarded               // by the sender of a forwarded call, which also handles its refusals
)

// Assigned is the id of an outbound call.
//
// Invariant: an Assigned is immutable, because copies of the call share it.
type Assigned struct {
	ID       ID
	Origin   Origin
	Omitted  bool // the call is sent without an id
	Refusals int  // attempts that were refused for their id or its absence
}

// Key returns the id of a call with an idempotency key.
func Key(key string) *Assigned { return &Assigned{ID: ID{Token: key}, Origin: Chosen} }

// Sent reports whether the call carries an id. a may be nil.
func (a *Assigned) Sent() bool { return a != nil && !a.Omitted }

// Text returns the value for Metadata, or "" if the call carries no id. reached says that an
// earlier attempt may have been executed. a may be nil.
func (a *Assigned) Text(reached bool) string {
	if !a.Sent() {
		return ""
	}
	id := a.ID
	id.Retry = id.Retry || reached
	return id.String()
}
