// Command sessions is a sharded session store: the process that owns a user's name keeps the
// user's session in memory. docs/guide-service.md builds it step by step.
//
//	go run ./examples/sessions a 127.0.0.1:7201 127.0.0.1:7201
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
)

// Session is the state of one user.
type Session struct {
	Pages []string `json:"pages"` // pages that the user has visited
	Node  string   `json:"node"`  // the process that holds the session
}

var (
	sessions = entity.New[Session]("sessions", entity.Idle(30*time.Minute))
	visit    = entity.NewMethod[string, Session](sessions, "Visit")
)

// serve registers the session handlers on a node.
func serve(n *node.Node) {
	visit.Handle(entity.NewHost(n), func(_ *entity.Context, s *Session, page *string) (*Session, error) {
		s.Pages, s.Node = append(s.Pages, *page), n.Name()
		return s, nil
	})
}

func main() {
	n, err := node.New(node.Config{Name: os.Args[1], Bind: os.Args[2], Seeds: os.Args[3:]})
	if err != nil {
		log.Fatal(err)
	}
	serve(n)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := n.Start(ctx); err != nil { // joins the others
		log.Fatal(err)
	}
	log.Println("ready")
	<-ctx.Done()
	if err := n.Stop(context.Background()); err != nil { // leaves, and hands its sessions over
		log.Fatal(err)
	}
}
