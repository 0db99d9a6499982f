// Package record is the protocol between a test that uses package sim and "meshnode sim test". The command sets
// variables, and the test prints records among its other output. It prints each at once, so that a panic or a hang loses none.
package record

import (
	"regexp"
	"strings"

	"github.com/meshnode/meshnode/sim/scenario"
)

// The environment variables of the test's process.
const (
	SeedEnv     = "MESHNODE_SIM_SEED"
	ScheduleEnv = "MESHNODE_SIM_SCHEDULE" // the text of a scenario.Schedule
	ModeEnv     = "MESHNODE_SIM_RECORD"
)

// Mode says what a test prints. Without one, it prints no records.
type Mode string

const (
	List   Mode = "list"   // only Begin; the simulations are skipped
	Events Mode = "events" // all but Log
	Logs   Mode = "logs"   // all
)

// Prefix precedes the JSON of a Record, which ends its line.
const Prefix = "\x1emeshnode-sim "

// These start the errors with which a test reports a leak, and operations that no server has answered.
const (
	LeakPrefix     = "left behind: "
	NoAnswerPrefix = "no answer: "
)

// Type says what a Record means, and which fields it has.
type Type string

const (
	Begin      Type = "begin"      // a simulation starts; Text is its schedule, without faults
	Chaos      Type = "chaos"      // Text is the whole schedule
	Invalid    Type = "invalid"    // Text says why the schedule or the configuration cannot be run
	Fault      Type = "fault"      // has Fault
	Event      Type = "event"      // has Node, Event and Text, and may have Group
	Log        Type = "log"        // Text is a node's log entry, in JSON
	AppLog     Type = "app"        // Text is an entry of the standard packages log and log/slog
	Operations Type = "operations" // Chaos has ended; has Operations
	Tick       Type = "tick"       // advances the clock; Text is the number of bytes sent, so that the trace hash covers the traffic
)

// Record is one line.
type Record struct {
	Type Type    `json:"type"`
	AtS  float64 `json:"at_s"`
	// Failed is testing.T.Failed. The output of a test does not tell its errors from its logs, but this does.
	Failed bool                  `json:"failed,omitempty"`
	Text   string                `json:"text,omitempty"`
	Fault  *scenario.FaultRecord `json:"fault,omitempty"`
	Node   string                `json:"node,omitempty"`
	Event  scenario.EventType    `json:"event,omitempty"`
	Group  string                `json:"group,omitempty"` // is equal for events that a report may combine

	Operations *scenario.Operations `json:"operations,omitempty"`
}

// Pattern returns the value of go test's flag -run that selects one test or subtest.
func Pattern(test string) string {
	names := strings.Split(test, "/")
	for i, name := range names {
		names[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	return strings.Join(names, "/")
}
