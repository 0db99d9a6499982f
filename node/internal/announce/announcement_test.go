package announce

import (
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/wire"
)

func TestEffectOfEachReason(t *testing.T) {
	want := [member.ReasonCount]string{ // for a plain service, and for one with state
		member.Standby:          "standby: up, up",
		member.Cordoned:         "cordoned: up, up",
		member.ServiceDown:      "serving: down, down",
		member.StoreUnavailable: "serving: down, down",
		member.StoreMismatch:    "serving: hidden, hidden",
		member.Unreachable:      "serving: down, down; serves itself",
		member.CutOff:           "serving: hidden, hidden; serves itself",
		member.Retired:          "serving: hidden, hidden; serves itself",
		member.PacketLoss:       "serving: demoted, up; serves itself",
		member.Flapping:         "serving: demoted, demoted; serves itself",
	}
	for reason := range member.ReasonCount {
		a := announcement{served: "plain state", stateful: "state", level: member.DemotionLevel}
		a.reasons[reason] = everything
		var sent member.Meta
		a.fill(&sent)
		encoded, _ := sent.Encode()
		m, err := member.DecodeMeta(encoded)
		got := fmt.Sprintf("%v: %s, %s", a.state(), describe(&m, "plain"), describe(&m, "state"))
		if a.servesOwnCalls("plain") {
			got += "; serves itself"
		}
		if err != nil || got != want[reason] || m.Reasons.String() != reason.String() {
			t.Errorf("%v: got %q with the reasons %q, %v", reason, got, m.Reasons, err)
		}
	}
}

func describe(m *member.Meta, service string) string {
	switch isAnnounced, isUp := m.Services.Has(wire.ServiceID(service)); {
	case !isAnnounced:
		return "hidden"
	case !isUp:
		return "down"
	case m.Demoted.HasName(service):
		return "demoted"
	}
	return "up"
}
