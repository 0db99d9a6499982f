package membership_test

import (
	"fmt"

	"github.com/meshnode/meshnode/membership"
)

// Compare two snapshots to learn what has changed. A real program gets them from Cluster.Snapshot or Config.OnChange.
func ExampleSnapshot() {
	before := &membership.Snapshot{Members: []membership.Member{{Name: "a"}, {Name: "b"}}}
	after := &membership.Snapshot{Members: []membership.Member{{Name: "a"}, {Name: "c", Zone: "eu-1"}}}

	fmt.Println(after.Names())
	if m, ok := after.Find("c"); ok {
		fmt.Println(m.Name, "is in", m.Zone)
	}
	for _, event := range after.EventsSince(before) {
		fmt.Println(event.Member.Name, event.Type)
	}
	// Output:
	// [a c]
	// c is in eu-1
	// b removed
	// c joined
}
