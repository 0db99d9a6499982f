package overview

import (
	"time"

	"github.com/meshnode/meshnode/admin"
)

type (
	// Mesh is a whole mesh at one moment, as one node and all that answered see it.
	Mesh struct {
		At      time.Time `json:"at"`
		Node    string    `json:"node"` // whose view of the members this is; empty for a client
		Cluster string    `json:"cluster"`
		// Agree reports whether all live members answered, are ready, and route to the same
		// processes.
		Agree       bool     `json:"agree"`
		Fingerprint string   `json:"fingerprint"` // of the table
		Partitions  uint32   `json:"partitions"`
		Members     []Member `json:"members"` // by name, those that died or left lately too
		Silent      []Silent `json:"silent"`  // live members that did not answer
		// First reports whether this is the first look of its survey, which has no rates yet.
		First bool `json:"-"`
		// Seconds is the time that the rates cover. 0: there are none.
		Seconds float64  `json:"seconds"`
		Total   Traffic  `json:"total"`   // of all methods but the mesh's own
		Methods []Method `json:"methods"` // by name: those with calls
		// Services are what the members serve, by name. The keys of a service belong to the members
		// that serve it.
		Services []Service `json:"services"`
		Events   []Event   `json:"events,omitempty"` // the latest, the oldest first
	}
	// Member is one member.
	Member struct {
		admin.MemberInfo
		Answered bool             `json:"answered"`
		Why      string           `json:"why,omitempty"` // what it waits for, if it is not ready
		App      *admin.AppStatus `json:"app,omitempty"` // nil: it has none, or did not answer
		Calls    float64          `json:"calls_s"`       // that it serves in a second, without the mesh's own
		Running  int              `json:"running"`       // calls of peers and clients that it is serving now
	}
	// Silent is a member that did not answer.
	Silent struct {
		Node  string `json:"node"`
		Error string `json:"error"`
	}
	// Service is one that members have handlers for.
	Service struct {
		Name    string `json:"name"`
		Members int    `json:"members"`
	}
	// Method is the traffic of one method.
	Method struct {
		Name string `json:"name"`
		Own  bool   `json:"own,omitempty"` // it belongs to the mesh itself
		Traffic
	}
	// Traffic has the same calls from both ends. They differ by calls of clients, which no member
	// makes, and by calls that reached no handler.
	Traffic struct {
		Served Rates `json:"served"` // by handlers
		Made   Rates `json:"made"`   // by members, each once, however many attempts it took
	}
	// Rates says how many calls there are, and how long they take. The times are 0 if none was
	// timed, as those of inline handlers are not.
	Rates struct {
		Calls  float64            `json:"calls_s"`
		Errors float64            `json:"errors_s"`
		Codes  map[string]float64 `json:"codes,omitempty"` // errors in a second, by code
		P50    float64            `json:"p50_ms"`
		P99    float64            `json:"p99_ms"`
	}
	// Event is something that happened in the mesh. Nodes that noticed the same are one event.
	Event struct {
		ID        string             `json:"id"`
		At        time.Time          `json:"at"`
		Kind      string             `json:"kind"` // joined, or one of admin.Event
		Member    string             `json:"member,omitempty"`
		Count     int                `json:"count,omitempty"`     // calls taken over, or partitions merged
		Conflicts int                `json:"conflicts,omitempty"` // keys that had changed in both merged copies
		Change    *admin.TableChange `json:"change,omitempty"`    // what moved
		By        string             `json:"by,omitempty"`        // the first node that noticed it
		Seen      int                `json:"seen"`                // nodes that noticed it
		// Version grows in a series of looks with each event that is new or has changed.
		Version uint64 `json:"-"`
	}
)

// Live reports whether a member is live, as far as the asked node knows.
func (m *Member) Live() bool { return m.State == "alive" || m.State == "suspect" }
