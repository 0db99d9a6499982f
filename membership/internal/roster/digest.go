package roster

import (
	"math"

	"github.com/meshnode/meshnode/membership"
)

// fnvOffset and fnvPrime are the constants of 64-bit FNV-1a.
const (
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// memberDigest hashes a member's name, address and metadata, except AppUnhealthy. It omits fields
// that depend on the observer, such as Health.
func memberDigest(m *membership.Member) uint64 {
	h := uint64(fnvOffset)
	for _, text := range [...]string{m.Name, m.Zone, string(m.Services)} {
		for i := range len(text) {
			h = (h ^ uint64(text[i])) * fnvPrime
		}
		h = (h ^ 0xff) * fnvPrime // terminator; UTF-8 text never contains this byte
	}
	addr := m.Addr.Addr().As16()
	for _, b := range addr {
		h = (h ^ uint64(b)) * fnvPrime
	}
	numbers := [...]uint64{
		uint64(m.Addr.Port()), math.Float64bits(m.Weight), uint64(m.State), m.Boot, uint64(m.Protocol),
		uint64(m.Params.Partitions), uint64(m.Params.SlackPermille),
	}
	for _, n := range numbers {
		h = (h ^ n) * fnvPrime
		h ^= h >> 32 // multiplication only propagates to higher bits
	}
	return h
}
