package scenario

import (
	"fmt"
	"strings"
	"time"
)

// HasEnd reports whether the event lasts for a while, and then needs to be ended.
func (ev *Event) HasEnd() bool { return ev.Until > 0 || ev.Do == "stop" }

// IsPermanent reports whether the event is a fault that could end, but does not.
func (ev *Event) IsPermanent() bool { return ev.Until == 0 && faultKinds()[ev.Do].lasting }

// Record describes an event that begins at a time of the run.
func (ev *Event) Record(now time.Duration) FaultRecord {
	rec := FaultRecord{Do: ev.Do, AtS: now.Seconds(), Nodes: NodeNames(ev.Nodes), To: NodeNames(ev.To)}
	if ev.Until > 0 {
		rec.UntilS = (now + ev.Until - ev.At).Seconds()
	}
	switch {
	case ev.Do == "slow":
		rec.Detail = ev.Fault.Work.String() + " for each packet and call"
	case ev.Do == "slow-disk":
		rec.Detail = ev.Fault.Work.String() + " for each sync"
	case ev.Do == "clock":
		rec.Detail = "by " + (ev.Fault.Ahead - ev.Fault.Behind).String()
	case ev.Do == "rollout":
		rec.Detail = fmt.Sprintf("%q to %d %%", ev.Fault.Version, ev.Fault.Percent)
	case ev.Do == Outage:
		rec.Dependency = ev.Fault.Dependency
		rec.Detail = ev.Fault.Dependency + ", " + ev.Fault.Mode
	case ev.Do == "link":
		rec.Detail = linkText(&ev.Fault.Link)
	case ev.Fault.OneWay:
		rec.Detail = "one way"
	}
	return rec
}

func linkText(l *Link) string {
	var parts []string
	if !l.Latency.IsZero() {
		parts = append(parts, "latency "+l.Latency.String())
	}
	for _, p := range []struct {
		name  string
		value float64
	}{{"loss", l.Loss}, {"duplicates", l.Duplicate}, {"reordering", l.Reorder}} {
		if p.value > 0 {
			parts = append(parts, fmt.Sprintf("%s %.4g %%", p.name, 100*p.value))
		}
	}
	if l.Bandwidth > 0 {
		parts = append(parts, fmt.Sprintf("%d B/s", l.Bandwidth))
	}
	if l.NoUDP {
		parts = append(parts, "no UDP")
	}
	if l.NoTCP {
		parts = append(parts, "no TCP")
	}
	if l.NoDial {
		parts = append(parts, "no new connections")
	}
	return strings.Join(parts, ", ")
}
