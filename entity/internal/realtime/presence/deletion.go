package presence

// Deleted hides the guarded members of a deleted entity, so that they are not present in a later entity with its key.
func (all *Rosters) Deleted(key string) {
	all.mu.Lock()
	r := all.byKey[key]
	all.mu.Unlock()
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for connection, members := range r.subscribers {
		for _, p := range members {
			p.hidden = p.guarded
		}
		r.refreshLocked(connection)
	}
}

// Admit shows a hidden member if isCurrent reports that no deletion has followed its admission. No call of Rosters.Deleted
// comes between that report and its effect. isCurrent must not block.
func (p *Member) Admit(isCurrent func() bool) {
	r := p.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.hidden && isCurrent() {
		p.hidden = false
		r.refreshLocked(p.connection)
	}
}

// ResendSet makes the next notice the whole set. Call it after dropping a notice.
func (p *Member) ResendSet() {
	p.roster.mu.Lock()
	defer p.roster.mu.Unlock()
	p.started = false
}
