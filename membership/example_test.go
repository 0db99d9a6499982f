package membership_test

import (
	"context"
	"fmt"
	"log"

	"github.com/meshnode/meshnode/membership"
)

// Three members find each other, and notice that one has crashed. They run in one process here.
func Example() {
	ctx := context.Background()
	join := func(cfg membership.Config) *membership.Cluster {
		cfg.Profile = membership.Local
		c, err := membership.Join(ctx, cfg)
		if err != nil {
			log.Fatal(err)
		}
		return c
	}

	changed := make(chan struct{}, 1)
	alice := join(membership.Config{Name: "alice", OnChange: func(*membership.Snapshot) {
		select {
		case changed <- struct{}{}:
		default: // a signal is already pending
		}
	}})
	defer alice.Stop()
	awaitMembers := func(count int) {
		for {
			if names := alice.Snapshot().Names(); len(names) == count {
				fmt.Println("alice sees", names)
				return
			}
			<-changed
		}
	}

	seeds := []string{alice.Addr().String()}
	bob := join(membership.Config{Name: "bob", Seeds: seeds})
	defer bob.Stop()
	carol := join(membership.Config{Name: "carol", Seeds: seeds})
	awaitMembers(3)

	carol.Stop() // without Leave, this looks like a crash
	awaitMembers(2)

	// Output:
	// alice sees [alice bob carol]
	// alice sees [alice bob]
}
