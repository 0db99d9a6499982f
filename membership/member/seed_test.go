package member

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
)

// Addresses at which no process can be reached are refused, whatever their source.
func TestAddrProblem(t *testing.T) {
	for _, text := range []string{
		"255.255.255.255", "0.0.0.0", "0.1.2.3", "224.0.0.1", "239.1.1.1", "240.0.0.1", "::", "ff02::1",
		"fe80::1%eth0", "::ffff:255.255.255.255",
	} {
		ip := netip.MustParseAddr(text)
		if endpoint.AddrProblem(ip) == "" || endpoint.ValidAddr(netip.AddrPortFrom(ip, 1)) {
			t.Errorf("%s is accepted", text)
		}
		if _, err := ParseSeed(netip.AddrPortFrom(ip, 1).String()); err == nil {
			t.Errorf("the seed %s is accepted", text)
		}
	}
	for _, text := range []string{"10.0.0.1", "127.0.0.1", "::1", "169.254.1.1", "2001:db8::1", "192.168.1.255"} {
		if problem := endpoint.AddrProblem(netip.MustParseAddr(text)); problem != "" {
			t.Errorf("%s: %s", text, problem)
		}
	}
}

func TestParseSeed(t *testing.T) {
	for text, want := range map[string]Seed{
		"10.0.0.1:7101":       {Host: "10.0.0.1", Port: 7101},
		"[::1]:7101":          {Host: "::1", Port: 7101},
		"seed.example:1":      {Host: "seed.example", Port: 1},
		"dns+mesh.local:7101": {Host: "mesh.local", Port: 7101},
		"a_b-c:65535":         {Host: "a_b-c", Port: 65535},
	} {
		got, err := ParseSeed(text)
		if err != nil || got != want {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
		if got.String() != strings.TrimPrefix(text, "dns+") {
			t.Errorf("%q is written %q", text, got)
		}
	}
	for text, problem := range map[string]string{
		"":                              "it is empty, want host:port",
		"x":                             "missing port, want host:port",
		"dns+x":                         "missing port, want host:port",
		"x:":                            "missing port, want host:port",
		":7101":                         "missing host, want host:port",
		"dns+:7101":                     "missing host, want host:port",
		"::1":                           "missing port, want [ip]:port",
		"[::1]":                         "missing port, want [ip]:port",
		"a:b:7101":                      "too many colons in address, want host:port",
		"x:0":                           `port "0" is not within 1 to 65535`,
		"x:65536":                       `port "65536" is not within 1 to 65535`,
		"x:http":                        `port "http" is not within 1 to 65535`,
		"x:-1":                          `port "-1" is not within 1 to 65535`,
		"0.0.0.0:7101":                  "unspecified",
		"[fe80::1%e0]:7101":             "zone",
		"dns+10.0.0.1:7101":             "dns+ goes before a name",
		"http://x:7101":                 "want host:port",
		"a/b:7101":                      `'/' is not valid in a host name`,
		"a b:7101":                      `' ' is not valid in a host name`,
		"a,b:7101":                      `',' is not valid in a host name`,
		"dns+dns+x:1":                   `'+' is not valid in a host name`,
		strings.Repeat("x", 254) + ":1": "more than 253",
	} {
		_, err := ParseSeed(text)
		if !errors.Is(err, ErrSeed) || !strings.Contains(err.Error(), problem) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, want %q", text, err, problem)
		}
	}
}

func FuzzParseSeed(f *testing.F) {
	f.Add("dns+host:7101")
	f.Add("[::1]:7101")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseSeed(text)
		if err != nil {
			return
		}
		if again, err := ParseSeed(s.String()); err != nil || again != s {
			t.Fatalf("%q is %+v, written %q: %v", text, s, s, err)
		}
	})
}
