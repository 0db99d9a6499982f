package wire

import "strings"

// ServiceOf returns the service of a method: the part before the last dot of its name, or the whole
// name if it has none.
func ServiceOf(method string) string {
	if at := strings.LastIndexByte(method, '.'); at >= 0 {
		return method[:at]
	}
	return method
}

// ServiceID returns a compact ID for a service, for messages too small for its name. It is a 40-bit
// hash whose lowest bit is 0. With 1,000 services, the probability of a collision is about 1e-6.
func ServiceID(service string) uint64 {
	h := uint64(14695981039346656037) // FNV-1a, mixed so that the upper bits depend on all of the name
	for i := range len(service) {
		h = (h ^ uint64(service[i])) * 1099511628211
	}
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	return (h ^ h>>33) >> 25 << 1
}

// RaftMethod is the one-way method that carries Raft messages. Its losses are not reported: they are
// constant while a replica is down, and Raft repeats what matters.
const RaftMethod = "mesh.StoreRaft"
