package gossip

// datagram is the first byte of a user message for Events.OnDatagram. Releases that do not know it ignore the message.
const datagram = 17

// SendDatagram sends at most about 1,300 bytes to the Events.OnDatagram of a live member, by UDP. They may get lost or arrive twice.
func (c *Cluster) SendDatagram(name string, b []byte) {
	if m, isLive := c.roster.Get(name); isLive && c.running() {
		c.list.SendMessage(append([]byte{datagram}, b...), m.Addr)
	}
}
