package swim

import (
	"net/netip"

	"github.com/hashicorp/memberlist"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/membership/member"
)

// memberlist has no API to suspect a member, to declare it dead, or to send a message to chosen
// members. The methods here forge the messages that a peer would send. A message carries the
// incarnation of its Node argument, and memberlist ignores it if it knows a higher one.

// Lookup returns the local state of the live process with this name and boot id, and the state of
// all members. Matching the boot id keeps forged messages from hitting a successor that has just
// taken the name.
func (l *List) Lookup(name string, boot uint64) (n Node, all []Node, ok bool) {
	all, _ = l.LocalState(l.transport.ctx) // empty after an error
	for _, n := range all {
		if n.Name == name && n.Live() {
			meta, err := member.DecodeMeta(n.Meta)
			return n, all, err == nil && meta.Boot == boot
		}
	}
	return Node{}, all, false
}

// InjectSuspect makes the local memberlist suspect n, as after a failed probe.
func (l *List) InjectSuspect(n Node) { l.inject(faultMessage(suspectMessage, n, l.cfg.Name)) }

// SendSuspect notifies the member at the address to that this node suspects n.
func (l *List) SendSuspect(n Node, to netip.AddrPort) {
	l.send(faultMessage(suspectMessage, n, l.cfg.Name), to)
}

// suspectInsteadOfDead replaces the message that a member is dead, which memberlist has just queued for gossip, by one
// that this node suspects it.
//
// memberlist removes a member as soon as anyone says that it is dead. But a node may have been paused or partitioned, and
// its verdicts would then evict healthy members everywhere. A suspicion can be refuted, so each node removes a member only
// by its own timeout. Those run at about the same time, so detection takes no longer.
func (l *List) suspectInsteadOfDead(departed *memberlist.Node) {
	if n := l.layout.stateOf(departed); n.Health == member.HealthDead {
		l.queue.put(n.Name, faultMessage(suspectMessage, n, l.cfg.Name))
	}
}

// InjectDead gives the local memberlist the message that n is dead according to the member named
// from. If from is n itself, the message means that n has left.
func (l *List) InjectDead(n Node, from string) { l.inject(faultMessage(deadMessage, n, from)) }

// SendAlive sends the message that n is alive directly to the given members.
func (l *List) SendAlive(n Node, to ...netip.AddrPort) { l.send(aliveMessageOf(n), to...) }

// SendBeacon sends an empty user message. The receiver notices it in Delegate.OnPacket, and ignores it in Delegate.OnMessage.
func (l *List) SendBeacon(to netip.AddrPort) { l.SendMessage(nil, to) }

// SendMessage sends a user message by UDP, for the Delegate.OnMessage of the receiver.
func (l *List) SendMessage(b []byte, to netip.AddrPort) {
	l.send(append([]byte{userMessage}, b...), to)
}

// send ignores errors, because a packet may be lost anyway.
func (l *List) send(message []byte, to ...netip.AddrPort) {
	packet := l.codec.packet(message)
	for _, addr := range to {
		_, _ = l.transport.WriteTo(packet, addr.String())
	}
}

func (l *List) inject(message []byte) { l.transport.inject(l.codec.packet(message)) }

// faultMessage encodes a suspect or dead message about n, sent by the member named from.
func faultMessage(kind byte, n Node, from string) []byte {
	body, _ := msgpack.Marshal(struct {
		Incarnation uint // a uint32 would be encoded at a fixed width
		Node, From  string
	}{uint(n.Incarnation), n.Name, from})
	return append([]byte{kind}, body...)
}

// aliveMessageOf encodes an alive message for a member that has this node's protocol versions.
func aliveMessageOf(s Node) []byte {
	body, _ := msgpack.Marshal(struct { // these types never fail
		Incarnation     uint32
		Node            string
		Port            uint16
		Addr, Meta, Vsn []byte
	}{s.Incarnation, s.Name, s.Addr.Port(), s.Addr.Addr().AsSlice(), s.Meta, []byte{
		memberlist.ProtocolVersionMin, memberlist.ProtocolVersionMax, memberlist.ProtocolVersion2Compatible,
		delegateVersion, delegateVersion, delegateVersion,
	}})
	return append([]byte{aliveMessage}, body...)
}
