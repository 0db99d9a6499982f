package epoch

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/node/internal/reach"
)

// datagram is a notice that travels by UDP, or an acknowledgement, which echoes the notice. UDP is needed because a member
// that no connection reaches may still answer gossip, and serve from its caches.
type datagram struct {
	isAck    bool
	sequence uint64 // Tracker.queued when the notice was sent
	served   []servicePartition
	from     string
}

const (
	datagramHeaderBytes = 1 + 8 + 1
	servedBytes         = 8 + 4
	// maxServedPerDatagram leaves room for the longest name in one packet.
	maxServedPerDatagram = 80
)

// encode returns isAck, sequence, the length of served, its elements, and from. Numbers are big-endian.
func (d *datagram) encode() []byte {
	b := []byte{0}
	if d.isAck {
		b[0] = 1
	}
	b = append(binary.BigEndian.AppendUint64(b, d.sequence), byte(len(d.served)))
	for _, p := range d.served {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, p.Service), p.Partition)
	}
	return append(b, d.from...)
}

// decodeDatagram does not retain b.
func decodeDatagram(b []byte) (d datagram, isValid bool) {
	if len(b) < datagramHeaderBytes || b[0] > 1 {
		return datagram{}, false
	}
	d = datagram{isAck: b[0] == 1, sequence: binary.BigEndian.Uint64(b[1:])}
	count := int(b[datagramHeaderBytes-1])
	if b = b[datagramHeaderBytes:]; count > maxServedPerDatagram || len(b) < count*servedBytes {
		return datagram{}, false
	}
	for range count {
		d.served = append(d.served, servicePartition{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])})
		b = b[servedBytes:]
	}
	d.from = string(b)
	return d, true
}

// sendDatagram sends some of the pending notices for a member, if this node has failed to connect to it. Each acknowledgement
// makes it send more.
func (t *Tracker) sendDatagram(to string) {
	router := t.cfg.Router
	p := router.View().Peers[to]
	if p == nil {
		return
	}
	if state := router.Links.State(p); state.IsReachable() || state == reach.Unknown {
		return
	}
	d := datagram{from: t.cfg.Name}
	t.mu.Lock()
	d.sequence = t.queued
	if queue := t.queues[to]; queue != nil {
		for served := range queue.pending {
			d.served = append(d.served, served)
			if len(d.served) == maxServedPerDatagram {
				break
			}
		}
	}
	t.mu.Unlock()
	if len(d.served) > 0 {
		router.Cluster().SendDatagram(to, d.encode())
	}
}

// ReceiveDatagram implements gossip.Events.OnDatagram.
func (t *Tracker) ReceiveDatagram(b []byte) {
	d, isValid := decodeDatagram(b)
	if !isValid || t.cfg.Router.View().Peers[d.from] == nil {
		return
	}
	if d.isAck {
		if t.acknowledge(d.from, d.served, d.sequence) {
			t.sendDatagram(d.from)
		}
		return
	}
	t.endServed(d.served)
	ack := datagram{isAck: true, sequence: d.sequence, served: d.served, from: t.cfg.Name}
	t.cfg.Router.Cluster().SendDatagram(d.from, ack.encode())
}
