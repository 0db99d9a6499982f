//go:build process && linux

package joining

import (
	"net"
	"net/netip"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/meshnode/meshnode/tests/fixture"
)

// nameServer answers DNS queries at fixture.TestIP. Each name has one record.
type nameServer struct {
	records sync.Map // name with a final dot → dnsmessage.Resource
}

func listenForDNS(t *testing.T, ip string) net.PacketConn {
	conn, err := net.ListenPacket("udp", ip+":53")
	fixture.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// serveDNS starts a nameServer, and makes the hosts ask the servers at the given addresses, in that order.
func (l *lan) serveDNS(servers ...string) *nameServer {
	l.t.Setenv("GODEBUG", "netdns=go") // The C library may ask a daemon of the machine instead.
	lines := ""
	for _, ip := range servers {
		lines += "nameserver " + ip + "\n"
	}
	l.writeEtc("resolv.conf", lines)
	s := new(nameServer)
	go s.serve(listenForDNS(l.t, fixture.TestIP))
	return s
}

func (s *nameServer) publish(name, ip string) {
	s.store(name, dnsmessage.TypeA, &dnsmessage.AResource{A: netip.MustParseAddr(ip).As4()})
}

func (s *nameServer) publishSRV(name, target string) {
	s.store(name, dnsmessage.TypeSRV, &dnsmessage.SRVResource{Target: dnsmessage.MustNewName(target), Port: 7101})
}

func (s *nameServer) store(name string, kind dnsmessage.Type, body dnsmessage.ResourceBody) {
	header := dnsmessage.ResourceHeader{Name: dnsmessage.MustNewName(name), Type: kind, Class: dnsmessage.ClassINET}
	s.records.Store(name, dnsmessage.Resource{Header: header, Body: body})
}

func (s *nameServer) serve(conn net.PacketConn) {
	buf := make([]byte, 4096)
	for {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if query.Unpack(buf[:n]) != nil || len(query.Questions) != 1 {
			continue
		}
		if packet, err := s.answer(&query).Pack(); err == nil {
			_, _ = conn.WriteTo(packet, from) // The resolver asks again.
		}
	}
}

func (s *nameServer) answer(query *dnsmessage.Message) *dnsmessage.Message {
	reply := &dnsmessage.Message{Header: dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true}, Questions: query.Questions}
	question := query.Questions[0]
	stored, exists := s.records.Load(question.Name.String())
	if !exists {
		reply.RCode = dnsmessage.RCodeNameError
	} else if record := stored.(dnsmessage.Resource); record.Header.Type == question.Type {
		reply.Answers = []dnsmessage.Resource{record}
	}
	return reply
}
