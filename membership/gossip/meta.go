package gossip

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// ownMeta is the metadata that this node publishes about itself.
type ownMeta struct {
	updating chan struct{}             // semaphore of size 1, held while changing or gossiping the metadata
	alive    atomic.Pointer[swim.Node] // this node's state after its latest update or refutation; nil before the first

	mu      sync.Mutex
	meta    member.Meta
	encoded []byte
}

func (o *ownMeta) set(meta member.Meta) error {
	encoded, err := meta.Encode()
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.meta = meta
	o.encoded = encoded
	return nil
}

func (o *ownMeta) get() member.Meta {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.meta
}

// bytes returns the encoded metadata. The caller must not modify it.
func (o *ownMeta) bytes() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.encoded
}

// SetState gossips this node's state. Errors are those of UpdateMeta.
func (c *Cluster) SetState(s member.State) error {
	return c.UpdateMeta(func(m *member.Meta) { m.State = s })
}

// UpdateMeta applies edit to this node's metadata and gossips the result, without waiting for it to
// spread. Changes to Boot, Protocol and Params are ignored. Before Start, it changes the initial
// metadata. Errors: ErrBadMeta, ErrMetaTooLarge, ErrLeft, and ErrNotRunning after Stop.
func (c *Cluster) UpdateMeta(edit func(*member.Meta)) error {
	// Serialize updates, so that the last change is also the last one gossiped. This is a channel
	// and not a mutex because memberlist blocks briefly while it is held.
	c.own.updating <- struct{}{}
	defer func() { <-c.own.updating }()
	c.life.mu.Lock()
	phase := c.life.phase
	left := c.life.leaving != nil
	c.life.mu.Unlock()
	switch {
	case phase == phaseStopped:
		return ErrNotRunning
	case left:
		return ErrLeft
	}
	old := c.own.get()
	meta := old
	edit(&meta)
	meta.Boot = old.Boot
	meta.Protocol = old.Protocol
	meta.Params = old.Params
	if meta == old {
		return nil
	}
	if err := c.own.set(meta); err != nil {
		return fmt.Errorf("membership: update: %w", err)
	}
	c.gossipMeta(metaChanged)
	return nil
}

// announce gossips the metadata again, with a new incarnation.
func (c *Cluster) announce() { c.announceAs(metaChanged) }

// announceAs is like announce. Where UDP is blocked, the reason metaChanged also starts push/pulls, and refuted does not.
func (c *Cluster) announceAs(reason updateKind) {
	c.own.updating <- struct{}{}
	defer func() { <-c.own.updating }()
	c.gossipMeta(reason)
}

// gossipMeta queues the metadata for gossip. The caller holds updating.
func (c *Cluster) gossipMeta(reason updateKind) {
	// Some time after a leave, memberlist forgets this node and cannot update it.
	if c.running() && !c.hasLeft() && c.list.UpdateMeta() {
		c.updates.add(reason)
	}
}
