package realtime

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/access/verdicts"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entityclient/entityrpc"
)

// Authorize can only decide about the current version of an entity. So a user may replay only the events that were published
// while it kept admitting them, and this file remembers since when that is.

// maxAbsent limits the users of a kind for whom Authorize still runs, although they have no subscription.
const maxAbsent = 10_000

// admissions has the users whom Authorize has admitted at each change since their first subscription. The zero value is empty.
type admissions struct {
	mu     sync.Mutex
	byUser map[admissionID]*admission
	absent int
}

type admissionID struct{ key, user string }

// admission is one user's unbroken permission for one entity. admissions.mu guards it.
//
// Invariant: while it is in byUser, it has subscriptions or an absence, which run Authorize after each change.
type admission struct {
	id            admissionID
	since         entityrpc.Cursor
	subscriptions int
	endAbsence    context.CancelFunc // nil while it has subscriptions
}

// join returns the user's admission. If there is none, it begins at since.
func (as *admissions) join(id admissionID, since entityrpc.Cursor) *admission {
	as.mu.Lock()
	defer as.mu.Unlock()
	a := as.byUser[id]
	if a == nil {
		a = &admission{id: id, since: since}
		if as.byUser == nil {
			as.byUser = map[admissionID]*admission{}
		}
		as.byUser[id] = a
	}
	if a.endAbsence != nil {
		a.endAbsence()
		a.endAbsence = nil
	}
	a.subscriptions++
	return a
}

// leave ends a subscription. If that was the last, it returns the context of the absence, for which the caller must call expire.
func (as *admissions) leave(lifetime context.Context, a *admission, isAdmitted bool) (absence context.Context) {
	as.mu.Lock()
	defer as.mu.Unlock()
	a.subscriptions--
	switch {
	case as.byUser[a.id] != a:
	case !isAdmitted, a.subscriptions == 0 && as.absent >= maxAbsent:
		delete(as.byUser, a.id)
	case a.subscriptions == 0:
		as.absent++
		absence, a.endAbsence = context.WithCancel(lifetime)
	}
	return absence
}

// expire ends an absence. Unless the user has returned, that ends the admission too.
func (as *admissions) expire(absence context.Context, a *admission) {
	as.mu.Lock()
	defer as.mu.Unlock()
	as.absent--
	if absence.Err() == nil {
		a.endAbsence()
		delete(as.byUser, a.id)
	}
}

// limitReplay keeps a user from the events before their admission, and tells the caller's node when that has begun.
func (s *subscription) limitReplay(req *entityrpc.WatchRequest, open *entityrpc.Event) {
	if !s.isGuarded() {
		return
	}
	since := s.events.End()
	if req.AdmittedSince != nil {
		since = *req.AdmittedSince
	} else if req.After == nil {
		since = open.Cursor
	}
	s.admission = s.realtime.admissions.join(admissionID{s.call.Key, dispatch.Principal(s.call.Info.Caller)}, since)
	open.AdmittedSince = &s.admission.since
	s.events.SkipTo(s.admission.since)
}

// close releases the feed and the ticket, or leaves them to the absence of a user who may resume.
func (s *subscription) close() {
	release := func() {
		s.events.Close()
		if s.ticket != nil {
			s.ticket.Leave()
		}
	}
	var absence context.Context
	rt := s.realtime
	if s.admission != nil {
		absence = rt.admissions.leave(rt.host.lifetime, s.admission, !s.wasRefused)
	}
	if absence == nil {
		release()
		return
	}
	s.events.Linger()
	go func() {
		defer release()
		defer rt.admissions.expire(absence, s.admission)
		limited, cancel := context.WithTimeout(absence, feed.Retention)
		defer cancel()
		for s.awaitChangeIfAdmitted(limited) {
		}
	}()
}

// awaitChangeIfAdmitted reports whether Authorize admits an absent user, and should then be asked again.
func (s *subscription) awaitChangeIfAdmitted(ctx context.Context) bool {
	changes, changed := s.events.Changes()
	maxAge, _ := s.ticket.IdleAge()
	if !s.realtime.kind.Owns(s.partition) {
		return false
	}
	if verdict, _ := s.ticket.Check(ctx, changes, max(maxAge, verdicts.MaxAge)); verdict != entityrpc.Admitted {
		return false
	}
	_, left := s.ticket.IdleAge()
	select {
	case <-changed:
	case <-time.After(left):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
