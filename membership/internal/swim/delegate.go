package swim

import (
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/meshnode/meshnode/membership/member"
)

// Delegate supplies this node's state to a List and receives its events. Its methods are called
// concurrently, most of them under memberlist's locks. They must not block, and may call only
// Authentic on the List.
type Delegate interface {
	// Meta returns this node's encoded metadata.
	Meta() []byte
	// JoinState returns extra state to send in a PushPull. The peer passes it to MergeJoinState.
	JoinState() []byte
	MergeJoinState([]byte)

	// Admit is called for each alive message. An error makes memberlist ignore the message.
	Admit(Node) error
	// AdmitMerge is called on both sides of a PushPull with the peer's members. An error rejects
	// all of them.
	AdmitMerge([]Node) error

	// OnJoin is called when a member becomes live, and OnUpdate when its metadata changes.
	OnJoin(Node)
	OnUpdate(Node)
	// OnRemove is called when a member has died or left. Only LocalState distinguishes the two.
	OnRemove(name string)
	// OnConflict is called when the name of a known member is seen at another address.
	OnConflict(name string, known, other netip.AddrPort)

	// OnAck is called when a member has acknowledged a UDP probe.
	OnAck(name string, roundTrip time.Duration)
	// OnTCPOnly is called when a member has answered a probe by TCP but not by UDP.
	OnTCPOnly(name string)
	// OnSuspect is called when a member has failed a probe.
	OnSuspect(name string)
	// OnRefute is called when this node has refuted a report that it is suspect or dead.
	OnRefute()

	// OnMessage is called with what a peer has passed to SendMessage. It must not retain the bytes.
	OnMessage([]byte)
	// OnPacket is called for each packet with this cluster's label, before it is authenticated. It
	// must not retain packet.
	OnPacket(from netip.AddrPort, packet []byte, now time.Time)
	// IsMemberHost reports whether a live member has this IP address. Part of the limit on inbound
	// streams is reserved for such addresses.
	IsMemberHost(netip.Addr) bool
}

// callbacks implements memberlist's six delegate interfaces on top of a Delegate.
type callbacks struct {
	d    Delegate
	list *List
}

func (c callbacks) NodeMeta(int) []byte                  { return c.d.Meta() }
func (c callbacks) NotifyMsg(b []byte)                   { c.d.OnMessage(b) }
func (c callbacks) GetBroadcasts(int, int) [][]byte      { return nil }
func (c callbacks) AckPayload() []byte                   { return nil }
func (c callbacks) MergeRemoteState(b []byte, _ bool)    { c.d.MergeJoinState(b) }
func (c callbacks) NotifyAlive(n *memberlist.Node) error { return c.d.Admit(toNode(n)) }
func (c callbacks) NotifyJoin(n *memberlist.Node)        { c.d.OnJoin(toNode(n)) }
func (c callbacks) NotifyUpdate(n *memberlist.Node)      { c.d.OnUpdate(toNode(n)) }

func (c callbacks) LocalState(join bool) []byte {
	if !join {
		return nil
	}
	return c.d.JoinState()
}

func (c callbacks) NotifyMerge(peers []*memberlist.Node) error {
	nodes := make([]Node, len(peers))
	for i, p := range peers {
		nodes[i] = toNode(p)
	}
	return c.d.AdmitMerge(nodes)
}

func (c callbacks) NotifyLeave(n *memberlist.Node) {
	c.list.suspectInsteadOfDead(n)
	c.list.transport.resetDedup()
	c.d.OnRemove(n.Name)
}

func (c callbacks) NotifyConflict(existing, other *memberlist.Node) {
	c.list.transport.resetDedup()
	c.d.OnConflict(existing.Name, addrPort(existing.Addr, existing.Port), addrPort(other.Addr, other.Port))
}

func (c callbacks) NotifyPingComplete(other *memberlist.Node, roundTrip time.Duration, _ []byte) {
	c.d.OnAck(other.Name, roundTrip)
}

func toNode(n *memberlist.Node) Node {
	return Node{Name: n.Name, Addr: addrPort(n.Addr, n.Port), Meta: n.Meta, Health: member.Health(n.State)}
}

// addrPort converts an address in memberlist's form. A malformed ip gives an invalid result.
func addrPort(ip []byte, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
