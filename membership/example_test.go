package membership_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/transport"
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

// A member calls another one, on the port that they use for gossip.
func ExampleCluster_Endpoint() {
	ctx := context.Background()
	greet := transport.HandlerFunc(func(in *transport.Incoming) {
		_ = in.Reply(transport.CodeOK, nil, []byte("hello, "+in.Peer().Name))
	})
	alice, err := membership.Join(ctx, membership.Config{Name: "alice", Profile: membership.Local, Handler: greet})
	if err != nil {
		log.Fatal(err)
	}
	defer alice.Stop()
	bob, err := membership.Join(ctx, membership.Config{Name: "bob", Profile: membership.Local, Seeds: []string{alice.Addr().String()}})
	if err != nil {
		log.Fatal(err)
	}
	defer bob.Stop()

	other, _ := bob.Snapshot().Find("alice")
	conn, err := bob.Endpoint().Dial(ctx, other.Addr.String(), other.Name)
	if err != nil {
		log.Fatal(err)
	}
	reply, err := conn.Call(ctx, &transport.Request{Method: "greet"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", reply.Body)
	// Output: hello, bob
}

// A member can change its labels until it leaves.
func ExampleCluster_SetLabels() {
	ctx := context.Background()
	c, err := membership.Join(ctx, membership.Config{Name: "alice", Profile: membership.Local})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Stop()

	fmt.Println(c.SetLabels(map[string]string{"role": "ingester"}))
	fmt.Println(c.Leave(ctx))
	fmt.Println(errors.Is(c.SetLabels(nil), membership.ErrLeft))
	// Output:
	// <nil>
	// <nil>
	// true
}
