package scenario

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/sim/simnet"
)

// mixedFaults are the kinds of an ordinary random scenario. Those that occur twice are twice as likely.
func mixedFaults() []string {
	return []string{Crash, Crash, PowerLoss, "kill-and-restart", "move", Leave, Pause, Pause, "slow", Partition, Cut, "link", "reset", "isolate"}
}

// randomFault generates a fault of an ordinary random scenario.
func (s *Scenario) randomFault(rnd *rand.Rand) Fault {
	kinds := mixedFaults()
	span := s.Duration.D() * 3 / 4
	f := Fault{At: uniform(rnd, time.Second, span)}
	rest := s.Duration.D() - f.At.D()
	f.For = Duration(min(uniform(rnd, 50*time.Millisecond, 12*time.Second).D(), rest*3/4).Round(time.Millisecond))
	f.Nodes = Nodes{fmt.Sprint(rnd.IntN(s.Nodes))}
	switch kind := kinds[rnd.IntN(len(kinds))]; kind {
	case Crash:
		f.Do = "crash"
	case PowerLoss:
		f.Do = "power-off"
	case "kill-and-restart":
		f.Do, f.For = "restart", 0
	case "move":
		f.Do, f.For = "move", 0
	case Leave:
		f.Do = "stop"
	case Pause:
		f.Do = "pause"
	case "slow":
		f.Do, f.Work = "slow", uniform(rnd, time.Millisecond, 20*time.Millisecond)
	default:
		return s.randomNetworkFault(rnd, kind, f)
	}
	return f
}

// randomNetworkFault completes f, which has a time, a duration and a node.
func (s *Scenario) randomNetworkFault(rnd *rand.Rand, kind string, f Fault) Fault {
	one := func() Nodes { return Nodes{fmt.Sprint(rnd.IntN(s.Nodes))} }
	switch kind {
	case Partition:
		f.Do, f.Nodes = "partition", Nodes{"0"}
		if last := rnd.IntN(s.Nodes - 1); last > 0 {
			f.Nodes = Nodes{fmt.Sprint("0-", last)}
		}
	case Cut:
		f.Do, f.To, f.OneWay = "cut", one(), rnd.IntN(2) == 0
	case "link":
		switch f.Do = "link"; rnd.IntN(4) {
		case 0:
			f.Link = Link{NoUDP: true}
		case 1:
			f.Link, f.To = Link{NoTCP: true}, one()
		default:
			f.Link = Link{Loss: float64(1+rnd.IntN(5)) / 10, Latency: simnet.Pareto(2*time.Millisecond, 1.5)}
		}
	case "reset":
		f.Do, f.For = "reset", 0
		if rnd.IntN(2) == 0 {
			f.Do = "half-open"
		}
	case "isolate":
		f.Do = "isolate"
		if rnd.IntN(3) == 0 {
			f.Do, f.For = "impostor", 0
		}
		if rnd.IntN(3) == 0 {
			// With the lan profile, finding the members and being rejected takes up to 7 s.
			f.Do = "unreachable"
			f.For = max(f.For, Duration(10*time.Second))
			if rnd.IntN(2) == 0 {
				f.Nodes = nil
			}
		}
	}
	return f
}

// firewallRule draws what a firewall does to a link.
func firewallRule(rnd *rand.Rand) Link {
	return oneOf(rnd,
		Link{NoUDP: true},
		Link{NoUDP: true, NoDial: true},                     // Only open connections pass, as with a new network policy or a full conntrack table.
		Link{NoUDP: true, RefuseDial: true},                 // The same with REJECT.
		Link{RefuseDial: true},                              // REJECT for new TCP connections.
		Link{RefuseDial: true, ResetTCP: true},              // REJECT for all TCP.
		Link{RefuseDial: true, ResetTCP: true, NoUDP: true}, // REJECT for everything.
	)
}

// MaxSafeOutage returns the longest outage of a member's network after which no member may declare it dead.
func MaxSafeOutage(profile membership.Profile) time.Duration {
	return gossip.Profile(profile).MaxPause() * 4 / 5
}

// nearMiss draws the length of an outage that ends just before a member would be declared dead.
func nearMiss(rnd *rand.Rand, profile membership.Profile) Duration {
	longest := MaxSafeOutage(profile)
	return uniform(rnd, longest*3/4, longest)
}
