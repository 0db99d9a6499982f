package overview

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
)

// maxMethods is how many methods a Mesh has at most. Members that serve the same stay far below.
const maxMethods = 2000

// own reports whether a method belongs to the mesh itself.
func own(method string) bool {
	service := rpcspec.ServiceOf(method)
	return service == "mesh" || service == "outbox"
}

// sum adds up the traffic of members.
type sum struct {
	total   ends
	proxy   tally // responses of the members' HTTP proxies
	methods map[string]*ends
	served  map[string]int // members by service
}

// serves counts the services of a member, without the mesh's own.
func (s *sum) serves(names []string) {
	if s.served == nil {
		s.served = make(map[string]int)
	}
	for _, name := range names {
		if !own(name+".") && (s.served[name] > 0 || len(s.served) < maxMethods) {
			s.served[name]++
		}
	}
}

// services returns the services, by name.
func (s *sum) services() []Service {
	list := []Service{}
	for _, name := range slices.Sorted(maps.Keys(s.served)) {
		list = append(list, Service{name, s.served[name]})
	}
	return list
}

// ends counts calls at both ends.
type ends struct{ served, made tally }

func (e *ends) add(now, before *node.MethodActivity, seconds float64) {
	e.served.add(&now.Served, &before.Served, seconds)
	e.made.add(&now.Made, &before.Made, seconds)
}

func (e *ends) traffic() Traffic { return Traffic{Served: e.served.rates(), Made: e.made.rates()} }

// add adds what a member did between two replies. It returns the calls that it served in a second.
func (s *sum) add(now, before *node.ActivityReply) (served float64) {
	seconds := now.AgeSeconds - before.AgeSeconds
	if seconds < 1e-6 { // a rate must not be infinite
		return 0
	}
	s.proxy.add(&now.Proxy, &before.Proxy, seconds)
	earlier := make(map[string]*node.MethodActivity, len(before.Methods))
	for i := range before.Methods {
		earlier[before.Methods[i].Method] = &before.Methods[i]
	}
	if s.methods == nil {
		s.methods = make(map[string]*ends)
	}
	for i := range now.Methods {
		m := &now.Methods[i]
		was := earlier[m.Method]
		if was == nil {
			was = &node.MethodActivity{}
		}
		e := s.methods[m.Method]
		if e == nil && len(s.methods) >= maxMethods {
			continue
		}
		if e == nil {
			e = &ends{}
			s.methods[m.Method] = e
		}
		e.add(m, was, seconds)
		if !own(m.Method) {
			s.total.add(m, was, seconds)
			served += float64(m.Served.Calls-min(was.Served.Calls, m.Served.Calls)) / seconds
		}
	}
	return served
}

// totals returns the traffic of all methods. A forwarded proxy request is also a call, so the
// proxy's rates are a lower limit and not a summand.
func (s *sum) totals() Traffic {
	t, proxy := s.total.traffic(), s.proxy.rates()
	t.Made.Calls = max(t.Made.Calls, proxy.Calls)
	if proxy.Errors > t.Made.Errors {
		t.Made.Errors, t.Made.Codes = proxy.Errors, proxy.Codes
	}
	return t
}

// list returns the methods that were called, by name. The HTTP proxy is listed like a method.
func (s *sum) list() []Method {
	list := []Method{}
	if proxy := s.proxy.rates(); proxy.Calls > 0 {
		list = append(list, Method{Name: "(HTTP proxy)", Traffic: Traffic{Made: proxy}})
	}
	for _, name := range slices.Sorted(maps.Keys(s.methods)) {
		if t := s.methods[name].traffic(); t.Served.Calls+t.Made.Calls > 0 {
			list = append(list, Method{Name: name, Own: own(name), Traffic: t})
		}
	}
	return list
}

// tally adds up calls by their outcome and their duration.
type tally struct {
	calls  float64 // in a second
	failed map[string]float64
	took   map[time.Duration]uint64 // by the upper bound of the bucket
}

func (t *tally) add(now, before *node.CallCounts, seconds float64) {
	t.calls += float64(now.Calls-min(before.Calls, now.Calls)) / seconds
	for code, n := range now.Failed {
		if n -= min(before.Failed[code], n); n > 0 {
			if t.failed == nil {
				t.failed = make(map[string]float64)
			}
			t.failed[code] += float64(n) / seconds
		}
	}
	earlier := before.Took
	for _, b := range now.Took {
		for len(earlier) > 0 && earlier[0].Below < b.Below {
			earlier = earlier[1:]
		}
		n := b.Calls
		if len(earlier) > 0 && earlier[0].Below == b.Below {
			n -= min(earlier[0].Calls, n)
		}
		if n > 0 {
			if t.took == nil {
				t.took = make(map[time.Duration]uint64)
			}
			t.took[b.Below] += n
		}
	}
}

func (t *tally) rates() Rates {
	r := Rates{Calls: t.calls, Codes: t.failed}
	for _, n := range t.failed {
		r.Errors += n
	}
	r.P50, r.P99 = t.quantile(0.5), t.quantile(0.99)
	return r
}

// quantile returns a time in milliseconds that is not exceeded by a fraction q of the calls. It is
// the upper bound of a bucket.
func (t *tally) quantile(q float64) float64 {
	var all, below uint64
	for _, n := range t.took {
		all += n
	}
	for _, bound := range slices.Sorted(maps.Keys(t.took)) {
		if below += t.took[bound]; float64(below) >= q*float64(all) {
			return bound.Seconds() * 1e3
		}
	}
	return 0
}

// Busiest sorts methods by the calls that were served or made, the most first.
func Busiest(methods []Method) []Method {
	sorted := slices.Clone(methods)
	slices.SortFunc(sorted, func(x, y Method) int {
		if a, b := max(x.Served.Calls, x.Made.Calls), max(y.Served.Calls, y.Made.Calls); a != b {
			if a > b {
				return -1
			}
			return 1
		}
		return strings.Compare(x.Name, y.Name)
	})
	return sorted
}
